package guard

import "time"

// SetClock replaces the clock by which the guard limits the time for reading files.
func (g *Guard) SetClock(now func() time.Time) { g.machine.Now = now }
