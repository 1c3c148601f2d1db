// Package e2e contains tests that need real processes. They run regions of `bizra node` on the loopback interface, and
// then kill, wipe, replace or deceive nodes. They also test command lines, the demo, and clients in other languages.
//
// Every fault injection test verifies that the fault occurred. Anything that can be tested in one process and in
// virtual time is tested next to the code instead.
package e2e
