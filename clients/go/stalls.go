package ticketing

import (
	"runtime"
	"runtime/metrics"
)

const (
	// stallNs is how late the timer goroutine must be to show that the client could not run.
	stallNs = 100 * nsPerMs
	// graceNs is added to a stall, so that input is read before a timeout that was just due is
	// judged.
	graceNs = 250 * nsPerMs
)

// stallWatch measures the time in which the process was stopped or too busy to run the client.
type stallWatch struct {
	expectedNs int64 // When the timer goroutine should run next.
	countedNs  int64 // The end of the latest stall.
	// nextGraceNs is a second of running time after the latest grace. Without that distance, a
	// process that stalls again and again would never time out.
	nextGraceNs int64
}

func (w *stallWatch) isLate(nowNs int64) bool { return nowNs-stallNs > w.expectedNs }

// take returns by how much to prolong the timeouts. Call it only if the timer is late.
func (w *stallWatch) take(nowNs int64) (lostNs int64) {
	lostNs = nowNs - max(w.expectedNs, w.countedNs)
	w.countedNs = nowNs
	if w.nextGraceNs += lostNs; nowNs >= w.nextGraceNs {
		w.nextGraceNs = nowNs + nsPerS
		lostNs += graceNs
	}
	return lostNs
}

// goroutineBacklog returns how many goroutines are waiting for each processor.
func goroutineBacklog() int {
	samples := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(samples)
	return int(samples[0].Value.Uint64()) / runtime.GOMAXPROCS(0)
}
