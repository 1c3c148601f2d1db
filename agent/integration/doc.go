// Package integration contains the tests of the governor and its steps that require a running region. It exports
// nothing.
//
// Each file is named after the package that it tests: approval_standing_test.go tests the standing approvals of package
// approval. The helpers that do not need a node are in package governtest.
//
// The tests are in a separate package because a test binary that links a node is slow to build. All of them belong to
// the second tier, and run only with BIZRA_E2E=1.
package integration
