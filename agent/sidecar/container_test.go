package sidecar

import (
	"os"
	"testing"

	"github.com/bizra/bizra/sdk/go/connect"
)

func TestTakeInvitation_UsesPlaceholderOfSDKs(t *testing.T) {
	t.Setenv(connect.InvitationEnv, "bz1secret\n")
	takeInvitation()
	if got, want := os.Getenv(connect.InvitationEnv), "withheld-c8370b2233a529c9"; got != want {
		t.Errorf("child processes get %q, want %q", got, want)
	}
}
