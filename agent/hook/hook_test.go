package hook

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/bizra/bizra/agent/hook/agentcli"
)

func TestRun_BlocksIfEventCannotBeRead(t *testing.T) {
	var out, errOut strings.Builder
	code := Run(t.Context(), Options{In: iotest.ErrReader(io.ErrClosedPipe), Out: &out, Err: &errOut})
	if code != agentcli.ExitBlocked || out.Len() > 0 || !strings.Contains(errOut.String(), "failed to read the event") {
		t.Errorf("the exit code is %d, with %q and %q; want a block with its reason", code, &out, &errOut)
	}
}
