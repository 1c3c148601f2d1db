// Command newfederation runs package test/kit/newfederation, for tests that are not written in Go.
package main

import "github.com/bizra/bizra/test/kit/newfederation"

func main() { newfederation.Main() }
