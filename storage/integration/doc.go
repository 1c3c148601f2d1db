// Package integration contains the tests of backups, archives and the call index that need a running node. It exports
// nothing.
//
// They share one package because a test binary that links a node is slow to build.
package integration
