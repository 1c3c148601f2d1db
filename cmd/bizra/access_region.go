package main

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/sdk/go/operate"
)

func acceptRegions(*cobra.Command, *operate.Operator, []string, bool) error {
	return errors.New("TEMPORARY: regions cannot be accepted yet")
}
