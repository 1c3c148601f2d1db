package sidecar

import (
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/test/kit/check"
)

// setNewMachineEnv returns the empty home directory of a user without any of bizra's variables.
func setNewMachineEnv(t *testing.T) string {
	t.Helper()
	user := setContainerEnv(t)
	noError(t, os.Unsetenv(connect.InvitationEnv))
	noError(t, os.Unsetenv(envOutbox))
	return user
}

// runProgram asks about one command in a governor of its own, and finishes the call if it may run.
func runProgram(t *testing.T, opts Options, command string) govern.Decision {
	t.Helper()
	input, _ := policy.ParseInput(homefile.Marshal(map[string]string{"command": command}))
	call := &policy.Call{Agent: "bot", Session: store.NewID(), ID: "c", Tool: "Bash", Input: input}

	g := Open(t.Context(), io.Discard, opts)
	decision := g.Before(t.Context(), call)
	if decision.Verdict == effect.Allow {
		if err := g.After(t.Context(), call, govern.Result{}); err != nil {
			t.Errorf("record %q: %v", command, err)
		}
	}
	if err := g.Close(t.Context()); err != nil {
		t.Errorf("close after %q: %v", command, err)
	}
	return decision
}

func wantDenial(t *testing.T, opts Options, command, want string) {
	t.Helper()
	got := runProgram(t, opts, command)
	if got.Verdict != effect.Deny {
		t.Errorf("%q with %+v: %+v, want a denial with %q", command, opts, got, want)
	}
	wantContains(t, got.Message(), want)
}

func TestLocalMode_EnforcesDefaultRulesAndQueuesRecords(t *testing.T) {
	user := setNewMachineEnv(t)
	local := Options{Local: true}
	wantDenial(t, Options{}, "ls", "local=True")
	if !homefile.IsMissing(user) {
		t.Errorf("without the option, the guard has created %s", user)
	}

	const programs = 4
	var starting sync.WaitGroup
	for range programs {
		starting.Go(func() {
			got := runProgram(t, local, "touch notes")
			check.Equal(t, got.Verdict, effect.Allow)
			check.Equal(t, got.Warning, "")
		})
	}
	starting.Wait()

	wantDenial(t, local, "rm -rf /usr", "rm -rf /usr")
	wantDenial(t, local, "npm publish", "run `bizra up` and `bizra approve`")
	wantDenial(t, Options{}, "ls", "local=True") // the choice of other programs does not count

	home, err := homedir.Open(filepath.Join(user, ".bizra"))
	noError(t, err)
	if waiting, err := home.Outbox().Len(); waiting != programs+2 {
		t.Errorf("%d records wait (%v), want %d", waiting, err, programs+2)
	}

	noError(t, home.Store.Update(t.Context(), func(tx *store.Tx) error {
		for range outbox.ItemsMax {
			noError(t, tx.AddItem(&store.Item{Agent: "other", Session: "s"}))
		}
		return nil
	}))
	wantDenial(t, local, "touch notes", "local mode stores at most 10000 records: run `bizra up`")
}

func TestLocalMode_NeverReplacesOtherRules(t *testing.T) {
	plant := func(path ...string) {
		noError(t, os.MkdirAll(filepath.Dir(filepath.Join(path...)), 0o700))
		noError(t, os.WriteFile(filepath.Join(path...), []byte("{"), 0o600))
	}

	for want, change := range map[string]func(home string){
		"BIZRA_INVITATION is set": func(string) { t.Setenv(connect.InvitationEnv, "") },
		"BIZRA_OUTBOX is set":     func(string) { t.Setenv(envOutbox, t.TempDir()) },
		"no home directory":       func(string) { t.Setenv("HOME", "") },
		"set BIZRA_HOME":          func(home string) { plant(home) },
		"fix the file":            func(home string) { plant(home, settings.FileConfig) },
		"team.json indicates":     func(home string) { plant(home, settings.FileTeam) },
		"BIZRA_INVITATION: ": func(home string) {
			noError(t, settings.MakeLocal(home))
			t.Setenv(connect.InvitationEnv, "bz1damaged")
		},
		"service.lock indicates": func(home string) {
			plant(home, settings.FileServiceLock)
			t.Setenv("BIZRA_HOME", t.TempDir())
		},
		"state/bizra": func(home string) { // the whole home was deleted, but not the copy of the signed settings
			plant(home, "../.local/state/bizra", homefile.ShortDigest([]byte(home))+".json")
		},
		"in another directory": func(home string) { plant(home, "../.local/state/bizra/other.json") },
		"fixes rules.yaml":     func(home string) { plant(home, settings.FileRules) },
	} {
		change(filepath.Join(setNewMachineEnv(t), ".bizra"))
		wantDenial(t, Options{Local: true}, "ls", want)
	}
}

func TestLocalMode_DoesNotHideInstalledService(t *testing.T) {
	installed := installHome(t, setNewMachineEnv(t))
	other := t.TempDir()
	noError(t, settings.MakeLocal(other))
	t.Setenv("BIZRA_HOME", other)

	edited := installed.Config
	edited.Local = true
	noError(t, os.WriteFile(installed.Path(settings.FileConfig), homefile.Marshal(edited), 0o600))

	g := Open(t.Context(), io.Discard, Options{Local: true})
	noError(t, g.lastSetupError())
	check.Equal(t, g.home.Dir, installed.Dir)
	check.Equal(t, g.home.IsLocal(), false)
	noError(t, g.Close(t.Context()))
}
