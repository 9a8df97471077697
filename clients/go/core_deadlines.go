package ticketing

import (
	"container/heap"
	"math"
)

// never is the sentinel value for "no deadline".
const never = int64(math.MaxInt64)

// alarm is embedded in anything that can have a deadline. The zero value has no deadline.
type alarm struct {
	owner  any
	dueNs  int64
	number uint64
	place  int // The heap index plus one; 0 if not in the heap.
}

// deadlines keeps all request and ticket deadlines in one heap, so that the driver needs only one
// timer.
type deadlines struct {
	alarms alarmHeap
	sets   uint64
}

// set schedules owner's alarm for dueNs, replacing any previous deadline.
func (d *deadlines) set(a *alarm, owner any, dueNs int64) {
	if dueNs == never {
		d.clear(a)
		return
	}
	d.sets++
	a.owner, a.dueNs, a.number = owner, dueNs, d.sets
	if a.place == 0 {
		heap.Push(&d.alarms, a)
	} else {
		heap.Fix(&d.alarms, a.place-1)
	}
}

// postpone moves an alarm, if it is set.
func (d *deadlines) postpone(a *alarm, byNs int64) {
	if a.place != 0 {
		d.set(a, a.owner, a.dueNs+byNs)
	}
}

// clear cancels an alarm.
func (d *deadlines) clear(a *alarm) {
	if a.place != 0 {
		heap.Remove(&d.alarms, a.place-1)
	}
}

// nextNs returns the earliest deadline, or the sentinel `never` if there is none.
func (d *deadlines) nextNs() int64 {
	if len(d.alarms) == 0 {
		return never
	}
	return d.alarms[0].dueNs
}

// popDue removes the earliest expired alarm and returns its owner, or nil if no alarm has expired.
func (d *deadlines) popDue(nowNs int64) any {
	if d.nextNs() > nowNs {
		return nil
	}
	return heap.Pop(&d.alarms).(*alarm).owner
}

type alarmHeap []*alarm

func (h alarmHeap) Len() int { return len(h) }

func (h alarmHeap) Less(i, j int) bool {
	return h[i].dueNs < h[j].dueNs || h[i].dueNs == h[j].dueNs && h[i].number < h[j].number
}

func (h alarmHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].place, h[j].place = i+1, j+1
}

func (h *alarmHeap) Push(x any) {
	a := x.(*alarm)
	*h = append(*h, a)
	a.place = len(*h)
}

func (h *alarmHeap) Pop() any {
	last := len(*h) - 1
	a := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	a.place = 0
	return a
}
