package check

import (
	"os"
	"time"
)

// Patience is the one timeout of a test in real time. It only ends a test that hangs: a busy machine may not run a test
// for many seconds.
const Patience = 2 * time.Minute

// TooSlow reports whether something took longer than its limit in real time. A busy machine breaks any such limit, so
// the limits only count with BIZRA_TIME_LIMITS=1, which `make test-all` sets. If you can, count work or use virtual
// time instead.
func TooSlow(took, limit time.Duration) bool {
	return took > limit && os.Getenv("BIZRA_TIME_LIMITS") == "1"
}
