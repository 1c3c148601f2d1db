package nodecmd

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/test/kit/check"
)

// The exit code for datadir.ErrUnusable keeps systemd from restarting the node.
func TestMarkWrongRelease(t *testing.T) {
	tooOld := fmt.Errorf("apply an entry: %w", &fsm.VersionError{})
	check.ErrorIs(t, markWrongRelease(tooOld), datadir.ErrUnusable)
	check.Equal(t, errors.Is(markWrongRelease(io.EOF), datadir.ErrUnusable), false)
	check.NoError(t, markWrongRelease(nil))
}
