// Package filelimit divides the process's open file limit among its components, so that idle clients, for example,
// cannot exhaust the descriptors needed by the store and the Raft log.
//
// Go raises the soft limit to the hard limit at startup, so the hard limit applies.
package filelimit

import "syscall"

// Min is the lowest limit with which a node can work.
const Min = 256

// Share returns the number of files that one of several parts may open: the limit divided by parts, but not more than
// most. If the system has no limit, it returns most.
func Share(most, parts int) int { return share(Limit(), most, parts) }

func share(limit, most, parts int) int { return max(min(most, limit/parts), 1) }

// Limit returns the number of files that the process may open.
func Limit() int {
	const none = 1 << 30
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil || r.Cur > none {
		return none
	}
	return int(r.Cur) // at most none
}
