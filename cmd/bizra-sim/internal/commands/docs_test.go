package commands

import (
	"testing"

	"github.com/bizra/bizra/test/kit/manual"
)

func TestCLIDocument(t *testing.T) {
	manual.CheckPart(t, "../../../../docs/reference/commands.md", "bizra-sim", manual.Commands(newRootCommand("dev")))
}
