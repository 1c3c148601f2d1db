package region

import "time"

const watchdogSteps = 8

// startWatchdog calls onExpired unless stop is called within the timeout.
//
// It counts the timeout in steps, so that a pause of the whole process counts as at most one step. A single timer would
// expire while a container is paused or a virtual machine is migrated, and the replica would blame its disk.
func startWatchdog(timeout time.Duration, onExpired func()) (stop func()) {
	stopped := make(chan struct{})

	// Every log write and every batch of commands is watched, and nearly all end within the first step. So that step is
	// a timer, which needs no goroutine.
	firstStep := time.AfterFunc(timeout/watchdogSteps, func() {
		step := time.NewTicker(timeout / watchdogSteps)
		defer step.Stop()

		for range watchdogSteps - 1 {
			select {
			case <-step.C:
			case <-stopped:
				return
			}
		}
		onExpired()
	})

	return func() {
		firstStep.Stop()
		close(stopped)
	}
}
