package ticketing

// open starts connecting. The call completes once a server accepts the client or the client stops
// trying.
func (c *core) open(waiting *call, nowNs int64) {
	c.opening = waiting
	c.openingUntil = nowNs + c.settings.connectForNs
	c.link.start(nowNs)
}

// openingFailed is called when every endpoint has failed during the initial connection. It shuts
// the client down if authentication failed or there is no time left to retry.
func (c *core) openingFailed(err *Error, nowNs int64) {
	if err.Kind != KindAuth && !c.link.nextRoundIsLate(c.openingUntil) {
		c.roundFailure = err
		return
	}
	c.settleCall(c.opening, err)
	c.opening = nil
	c.shutDown("the client could not be opened: "+err.text, "", nowNs)
}

// abandonOpening ends the initial connection early. It logs why the attempts have failed, because
// Dial returns only its context's error.
func (c *core) abandonOpening() {
	if c.opening == nil {
		return
	}
	failure := c.roundFailure
	if failure == nil && len(c.link.rounds.failures) > 0 {
		failure = c.link.roundError()
	}
	if failure != nil {
		c.warn("connecting was cancelled: %s", failure.text)
	}
	c.settleCall(c.opening, newError(KindClosed, "%s", c.closeReason))
	c.opening = nil
}
