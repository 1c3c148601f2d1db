// Command newfederation runs package test/kit/newfederation, for tests that are not written in Go.
package main

import (
	"fmt"
	"os"

	"github.com/bizra/bizra/test/kit/newfederation"
)

func main() {
	if err := newfederation.Run(os.Args[1:]...); err != nil {
		fmt.Fprintln(os.Stderr, "newfederation:", err)
		os.Exit(1) //nolint:forbidigo // this is main
	}
}
