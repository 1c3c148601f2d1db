package main

import (
	"testing"

	"github.com/bizra/bizra/storage/lake/cmd/bizra-lake/internal/root"
	"github.com/bizra/bizra/test/kit/manual"
)

func TestCLIDocument(t *testing.T) {
	manual.CheckPart(t, "../../../../docs/reference/commands.md", "bizra-lake", manual.Commands(root.NewCmdRoot(version)))
}
