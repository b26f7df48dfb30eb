package wasm

import (
	"sync"
	"time"
)

// deferredWork is work that is worth doing only while an instance is open. It starts once, when its time has come and one is.
type deferredWork struct {
	// mu guards the following fields.
	mu            sync.Mutex
	openInstances int
	work          func() // nil: there is none, or it has started
	due           time.Time
}

func (d *deferredWork) schedule(delay time.Duration, work func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.work, d.due = work, time.Now().Add(delay)
	time.AfterFunc(delay, func() { d.addOpenInstances(0) })
}

// addOpenInstances changes the number of open instances.
func (d *deferredWork) addOpenInstances(change int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.openInstances += change; d.work != nil && d.openInstances > 0 && !time.Now().Before(d.due) {
		go d.work()
		d.work = nil
	}
}
