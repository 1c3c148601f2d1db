package sidecar

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/test/kit/check"

	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

func TestSidecar_FailsClosedWithAdvice(t *testing.T) {
	for _, c := range []struct {
		change func(user string)
		want   string
	}{
		{func(string) {}, "the region is not responding"},
		{func(string) { t.Setenv(connect.InvitationEnv, "") }, "run `bizra up`, or in a container set BIZRA_INVITATION"},
		{func(string) { t.Setenv(connect.InvitationEnv, unreachableInvitation(grant.Agent)[:60]) }, connect.ErrInvalidInvitation.Error()},
		{func(string) { t.Setenv(connect.InvitationEnv, unreachableInvitation(grant.Workstation)) }, "bizra up --team"},
		{func(string) { t.Setenv(connect.InvitationEnv, "withheld-../../elsewhere") }, "a code that starts with bz1"},
		{func(string) { takeInvitation() }, "has not joined yet"},
		{func(string) {
			t.Setenv(envOutbox, "")
			t.Setenv("TMPDIR", t.TempDir())
			planted, err := newContainer(unreachableInvitation(grant.Agent))
			noError(t, err)
			noError(t, os.Chmod(planted.dir.Path, 0o777))
		}, "is writable by other users"},
		{func(user string) { t.Setenv(envOutbox, filepath.Join(user, ".bizra")) }, "choose a different directory"},
		{func(string) { t.Setenv(envOutbox, installHome(t, t.TempDir()).Dir) }, "choose an empty directory"},
		{func(string) {
			noError(t, os.Mkdir(os.Getenv(envOutbox), 0o700))
			noError(t, os.WriteFile(filepath.Join(os.Getenv(envOutbox), settings.FileApprover), nil, 0o600))
		}, "contains an approver key"},
	} {
		c.change(setContainerEnv(t))
		g := Open(t.Context(), io.Discard, Options{})
		d := g.Before(t.Context(), newReadCall("bot"))
		if d.Verdict != effect.Deny {
			t.Errorf("a call that only reads: %+v, want a denial with %q", d, c.want)
		}
		wantContains(t, d.Message(), c.want)
		noError(t, g.End(t.Context(), record.Session{ID: "s"}))
		noError(t, g.Close(t.Context()))
	}
}

func TestSidecar_OnlyOutageIsRetryable(t *testing.T) {
	for line, want := range map[string]bool{unreachableInvitation(grant.Agent): true, unreachableInvitation(grant.Workstation): false} {
		t.Run(fmt.Sprint("retryable=", want), func(t *testing.T) {
			setContainerEnv(t)
			container := openWithInvitation(t, line)
			got := container.Before(t.Context(), newReadCall("bot"))
			check.Equal(t, got.Verdict, effect.Deny)
			check.Equal(t, got.Retryable, want)
			noError(t, container.Close(t.Context()))
		})
	}
}

func TestSidecar_EnvironmentNeverOverridesService(t *testing.T) {
	home := installHome(t, setContainerEnv(t))
	t.Setenv("BIZRA_HOME", t.TempDir())
	var log bytes.Buffer
	g := Open(t.Context(), &log, Options{})
	d := g.Before(t.Context(), newReadCall("bot"))
	noError(t, g.Close(t.Context()))
	check.Equal(t, d.Verdict, effect.Allow)
	check.Equal(t, g.home.Dir, home.Dir)
	wantContains(t, log.String(), "ignoring BIZRA_INVITATION")
	if _, err := os.Stat(os.Getenv(envOutbox)); err == nil {
		t.Error("the container's directory was created, want only the installed home")
	}
}

func TestSidecar_SanitizesAndLimitsAgentNames(t *testing.T) {
	const limit = 100
	home := installHome(t, setContainerEnv(t))
	g := Open(t.Context(), io.Discard, Options{})
	for _, name := range []string{"codex", "Gemini!", "../../approver"} {
		if d := g.Before(t.Context(), newReadCall(name)); d.Verdict != effect.Allow {
			t.Fatalf("the agent %q: %+v, want allow", name, d)
		}
	}

	keys, _ := filepath.Glob(filepath.Join(home.Dir, "keys", "*"))
	if got, want := strings.ReplaceAll(strings.Join(keys, " "), home.Dir+"/keys/", ""), "ada.approver.key ada.codex-sdk.key ada.gemini-sdk.key"; got != want {
		t.Errorf("the keys are %s, want %s", got, want)
	}

	for i := len(keys) + 1; i < limit; i++ {
		noError(t, os.Link(keys[0], filepath.Join(home.Dir, "keys", fmt.Sprintf("ada.%d.key", i))))
	}

	for i, name := range []string{"last", "last", "codex", "one-more"} {
		if d := g.Before(t.Context(), newReadCall(name)); (d.Verdict == effect.Allow) != (i < 3) {
			t.Errorf("the agent %q, at the limit: %+v", name, d)
		}
	}

	noError(t, g.Close(t.Context()))
}

func TestSidecar_ReportsMissingSetupForPromptsAndResults(t *testing.T) {
	setNewMachineEnv(t)
	g := Open(t.Context(), io.Discard, Options{})
	check.ErrorIs(t, g.Prompt(t.Context(), record.Session{ID: "s"}, "hello"), errNotSetUp)
	check.ErrorIs(t, g.After(t.Context(), newReadCall("bot"), govern.Result{}), errNotSetUp)

	// An empty prompt has nothing to record.
	noError(t, g.Prompt(t.Context(), record.Session{ID: "s"}, ""))
	noError(t, g.Close(t.Context()))
}
