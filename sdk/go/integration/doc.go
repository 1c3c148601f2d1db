// Package integration contains the Go SDK examples and tests that require a running region. It exports nothing.
//
// They are in a separate package because `go mod tidy` downloads the test dependencies of every imported package.
package integration
