package ticketing

// Timeouts don't count the time in which the client could not run. Leases, renewals and pings count
// all time, as the server does.

// stalled prolongs every running timeout by lostNs. Close measures its own stalls.
func (c *core) stalled(lostNs int64) {
	c.stalledNs += lostNs // Each request catches up when its alarm fires.
	c.openingUntil += lostNs
	l := &c.link
	if l.scout != nil {
		c.deadlines.postpone(&l.scout.alarm, lostNs)
	}
	if l.ready() {
		l.silence.stalled(lostNs)
	} else if l.exists() {
		c.deadlines.postpone(&l.alarm, lostNs)
	}
}

// withStalls returns a time limit of a request, prolonged by the stalls since its call.
func (c *core) withStalls(r *request, limitNs int64) int64 {
	if limitNs == never {
		return never
	}
	return limitNs + c.stalledNs - r.stalledBeforeNs
}
