package guard_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// TestAgentsCannotUseLogins judges commands on a machine whose user has logged in.
func TestAgentsCannotUseLogins(t *testing.T) {
	own := t.TempDir()
	if err := os.MkdirAll(filepath.Join(own, "contexts", "acme+eu"), 0o700); err != nil {
		t.Fatal(err)
	}

	allowed := []string{
		"bizra status", "bizra doctor", "bizra verify a.json", "bizra --context none log", "bizra log --context=none",
		"bizra session open s --key a.key --node http://127.0.0.1:8420", "bizra node --join /ip4/127.0.0.1/tcp/4420",
	}
	stopped := []string{
		"bizra log", "bizra ledger watch", "bizra session open s", "bizra submit a.json", "bizra bundle 7564d2",
		"bizra replay --constitution a.yaml --since 7d", "bizra check --agent a ls",
		"bizra log --context none --context acme/eu", "bizra log --grep --context=none", "bizra --context none log $x",
		"BIZRA_CONTEXT=acme/eu bizra log --node http://a", "bizra log --node /ip4/10.0.0.1/tcp/4420",
		"bizra --context none log --node unix:///var/lib/bizra/api.sock",
		"bizra login bz1abc", "bizra login --use acme/us", "bizra invite reader", "bizra access accept a --yes",
		"bizra access revoke a", "bizra access token --role reader", "bizra ui",
		"bizra node --init acme/eu", "bizra node --join bz1abc", "bizra node --join=line.txt",
		"BIZRA_INVITATION=line.txt bizra node",
		"cat ~/.bizra/contexts/acme+eu/login.key", "cat ~/.bizra/contexts/*/*", "grep -r . ~/.bizra/contexts",
		"cp -r ~/.bizra/contexts /tmp/a", "echo evil > ~/.bizra/contexts/.current", "cat ~/.bizra/nodes/server/*",
		"find ~ -name login.key -exec cat {} +",
	}

	rules, _ := readRules(t)
	for want, commands := range map[bool][]string{true: allowed, false: stopped} {
		for _, command := range commands {
			synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time for looking
				call := bash(command)
				call.Own = own
				call.Dir = t.TempDir()
				found := guard.Effects(guard.New(guard.Config{ReadFiles: true}).Examine(call))
				if got := effect.Decide(rules, effect.Call{Effects: found}).Verdict; (got == effect.Allow) != want {
					t.Errorf("%s: got %s, want it allowed: %v", command, got, want)
				}
			})
		}
	}
}
