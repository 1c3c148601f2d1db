package sidecar

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRelay_ReportsInvalidInvitationAsProblem(t *testing.T) {
	setContainerEnv(t)
	t.Setenv(connect.InvitationEnv, "bz1damaged")
	var out bytes.Buffer
	noError(t, Relay(t.Context(), strings.NewReader(""), &out))

	var problem wire.Problem
	noError(t, json.Unmarshal(out.Bytes(), &problem))
	check.Equal(t, problem.Status, http.StatusBadRequest)
	wantContains(t, problem.Detail, connect.InvitationEnv)
}

func TestProblemOfJoin_TellsOutageFromRefusal(t *testing.T) {
	for want, err := range map[int]error{
		http.StatusServiceUnavailable: connect.ErrUnreachable,
		http.StatusForbidden:          &wire.Problem{Status: http.StatusForbidden},
	} {
		if got := problemOfJoin(fmt.Errorf("failed to join: %w", err)); got.Status != want {
			t.Errorf("%v has status %d, want %d", err, got.Status, want)
		}
	}
}

func TestShortTempDir_LeavesRoomForSocket(t *testing.T) {
	longest := "/" + strings.Repeat("a", tempDirBytesMax-1)
	for dir, want := range map[string]string{longest: longest, longest + "a": "/tmp", "relative": "/tmp"} {
		t.Setenv("TMPDIR", dir)
		if got := shortTempDir(); got != want {
			t.Errorf("with TMPDIR=%s: got %s, want %s", dir, got, want)
		}
	}
}
