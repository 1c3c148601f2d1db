// Package integration tests the subpackages of node against a running node. It exports nothing.
//
// The tests share one package because a test binary that links a node is slow to build.
package integration
