package periodic

// GrowStack gives a new, short-lived goroutine a stack of 8 KiB in one step. Otherwise Go doubles the stack twice, deep
// in the calls, and adjusts every frame each time. That took 8 % of a simulation of 10,000 nodes.
//
//go:noinline
func GrowStack() {
	var room [5 << 10]byte
	keep(room[:])
}

// keep prevents the compiler from removing its argument.
//
//go:noinline
func keep([]byte) {}
