// Package integration has the examples and tests of the Go SDK that need a region. It exports nothing.
//
// They are separate because `go mod tidy` downloads the test dependencies of each package that a program imports.
package integration
