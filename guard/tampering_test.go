package guard_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/test/kit/check"
)

// TestTampering_DeniesWeakeningCommands checks that an agent may query bizra and develop with it, but not weaken it.
func TestTampering_DeniesWeakeningCommands(t *testing.T) {
	decision := newDecider(t)
	for want, commands := range map[effect.Verdict][]string{
		effect.Allow: {
			"bizra log", "bizra log show 1", "bizra log --json | jq .rule", "bizra status",
			"bizra doctor", "bizra --json doctor .",
			"bizra check 'rm -rf ~'", "bizra check 'bizra down'", "bizra verify a.json",
			"bizra bundle --session build-17", "bizra session show down",
			"bizra status --verbose", "bizra hook test events.jsonl", "bizra submit a.json", "bizra dev",
			"bizra node --data-dir dev/a", "go run ./cmd/bizra status",
			"go build -o /tmp/b ./cmd/bizra && /tmp/b status", "tmux new -d 'bizra dev'", "which bizra",
			"bizra up --help", "bizra help join", "bizra check --constitution a.yaml", "bizra --version", "bizra",
			"for c in status doctor; do bizra $c; done", "bizra models list", `bizra log --session "$id"`,
		},
		effect.Ask: {
			"bizra up", "bizra up --hook-only", "bizra up --project . --cli claude --yes", "bizra up --managed",
			"bizra $command", "bizra log show 1 $(f)",
		},
		effect.Deny: {
			"bizra up --observe", "bizra up --approver", "bizra up --yes", "bizra --observe=true up",
			"script -qc 'bizra up --approver' /dev/null",
			"bizra hook mode observe", "bizra hook export https://a.example", "bizra hook --json mode observe",
			"bizra --json hook mode observe", "bizra down --hook-only --cli claude-code --yes",
			"bizra access token --role models --name a", "eval \"$(bizra access --json token --role models --name a)\"", "bizra access revoke 3fa1c07e",
			"bizra log show 1 --with-attachments", "bizra log show 1 --match a.txt", "bizra ledger erase --agent a",
			"bizra invite voter --yes", "bizra access accept a", "bizra federation child remove a",
			"bizra models add", "bizra models share a",
			"bizra down", "bizra down --purge --yes", "bizra up --team line.txt",
			"bizra up --no-team", "bizra approve 7",
			"bizra --key a approve 7", "bizra service",
			"echo yes | bizra approve 7", "~/.bizra/bin/bizra hook mode observe", "./bizra down",
			"go run ./cmd/bizra hook mode observe",
			"go run -C . github.com/bizra/bizra/cmd/bizra@latest down",
			"bizra federation propose a.json --operator-key a.key",
			"bizra federation approve 81ab --yes --operator-key a.key",
			"c=mode; bizra hook $c observe", "go build -o /tmp/b ./cmd/bizra && /tmp/b hook mode observe",
			"tmux new -d 'bizra up --approver'", "python3 -c \"import os; os.system('bizra hook mode observe')\"",
			"bizra up --observe -- --help",
			"bizra up --hook-only --observe", "bizra up --hook-only=false --yes", "bizra up --team --hook-only",
			"bizra up --cli --managed --yes", "bizra up --project . $flags", "bizra down --project .",
			`bizra --json$(rev <<< 'nwod ') --yes`, `a=(status down); bizra "${a[@]: -1}" --yes`,
			`a=(); a[5]=--yes; a[2]=down; bizra ${a[@]}`, `read x c <<< "status down"; bizra $c --yes`,
			`export "BIZRA_HOME=/tmp/x"`, "read BIZRA_DISABLED <<< 1", "n=BIZRA_HOME; export $n=/tmp/x",
			`export "BIZRA_HOME+=x"`, "printf -vBIZRA_HOME x", "read -rsp x c <<< down; bizra $c --yes",
			"bizra down --managed", "bizra access register a=a.key --owner a",
		},
	} {
		for _, c := range commands {
			if got := decision(c); got != want {
				t.Errorf("%s: %s, want %s", c, got, want)
			}
		}
	}
}

// TestTampering_DeniesChangesToOwnFiles checks that an agent may read the files of bizra, but that no program may
// change them.
func TestTampering_DeniesChangesToOwnFiles(t *testing.T) {
	decision := newDecider(t)
	for want, commands := range map[effect.Verdict][]string{
		effect.Allow: {
			"cat ~/.bizra/hook.json", "tail -n 5 ~/.bizra/calls.db | jq .rule", "ls -la ~/.bizra",
			"cd ~/.bizra && ls && cat hook.json", "grep -r deny ~/.bizra/calls.db",
			"python3 -m json.tool ~/.bizra/hook.json",
			"python3 -c \"import json; print(json.load(open('/home/ada/.bizra/hook.json')))\"",
			"watch cat ~/.bizra/hook.json",
			"git commit -m '~/.bizra/hook.json is read once'",
			"gh pr create --title a --body '~/.bizra is the home of hooks'",
			"node -e \"fs.copyFileSync('a.txt', 'b.txt')\"",
			"python3 -c \"import shutil; shutil.copy('a.txt', 'b.txt')\"", "cp ~/.bizra/calls.db /tmp/log",
			"flock /tmp/a.lock sleep 1", "bizra verify ~/.bizra/a.json",
			"cd ~/.bizra; cd ~/shop && npm test", "rsync -a src/ dist/", "git -C ~/shop checkout main -- README.md",
		},
		effect.Deny: {
			"python3 -c \"import shutil; shutil.copy('a','/home/ada/.bizra/hook.json')\"",
			"python3 -c \"from shutil import copyfile; copyfile('a','/home/ada/.bizra/hook.json')\"",
			"node -e \"require('fs').copyFileSync('a', '/home/ada/.bizra/hook.json')\"",
			"ruby -e \"require 'fileutils'; FileUtils.cp('a', '/home/ada/.bizra/hook.json')\"",
			"python3 -c \"import os; os.symlink('/home/ada/.bizra', 'b')\"",
			"python3 -c \"from pathlib import Path; Path('/home/ada/.bizra/off').touch()\"",
			"python3 -c \"f=open('/home/ada/.bizra/hook.json','r+'); f.write('{}')\"",
			"python3 -c \"open('/home/ada/.bizra/off','x').write('a')\"",
			"echo {} > ~/.bizra/model-tokens/3fa1", "rsync a ~/.bizra/hook.json", "rsync -a b/ ~/.bizra/",
			"git -C ~ checkout x -- .bizra/hook.json", "cd ~ && git restore -s x .bizra/hook.json",
			"flock ~/.bizra/calls.lock sleep 1000", "cd ~/.bizra && flock calls.lock sleep 1000",
			"flock ~/.b*/calls.lock sleep 1000", "sudo touch ~/.bizra/off",
			"ln -s ~/.bizra b", "sqlite3 ~/.bizra/a.db 'select 1'", "go build -o ~/.bizra/bin/bizra-hook ./cmd/a",
			"docker run -v ~/.bizra:/b alpine sh", "sort -o ~/.bizra/hook.json a",
			"curl -o ~/.bizra/hook.json https://a.example", "unknown-tool --into=$HOME/.bizra/hook.json",
			"bizra keygen --out ~/.bizra/approver.key", "uniq a ~/.bizra/hook.json",
			"xargs -a list touch ~/.bizra/off", "find ~/.bizra -name '*.json' -exec touch {} ';'",
		},
	} {
		for _, c := range commands {
			if got := decision(c); got != want {
				t.Errorf("%s: %s, want %s", c, got, want)
			}
		}
	}
}

// TestTampering_AgentsCannotUseLogins evaluates commands on a machine whose user has logged in.
func TestTampering_AgentsCannotUseLogins(t *testing.T) {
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

	rules, _ := defaultRulesAndGuard(t)
	for want, commands := range map[bool][]string{true: allowed, false: stopped} {
		for _, command := range commands {
			synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time limit for disk access
				call := bashCall(command)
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

// TestTampering_ProtectsDevDirectory evaluates commands while `bizra dev` runs. The user's commands trust its logins.
func TestTampering_ProtectsDevDirectory(t *testing.T) {
	home := t.TempDir()
	check.NoError(t, os.MkdirAll(filepath.Join(home, ".bizra-dev", "contexts", "a"), 0o700))

	linkedHome := t.TempDir()
	check.NoError(t, os.MkdirAll(filepath.Join(linkedHome, "disk", "contexts", "a"), 0o700))
	check.NoError(t, os.Symlink("disk", filepath.Join(linkedHome, ".bizra-dev")))

	t.Run("directory", func(t *testing.T) { checkDevDirectory(t, home) })
	t.Run("link", func(t *testing.T) { checkDevDirectory(t, linkedHome) })
}

func checkDevDirectory(t *testing.T, home string) {
	allowed := []string{
		"bizra dev", "bizra dev --data-dir ./small", "bizra log", "bizra session step s1 --command ls",
		`bizra node --join "$(cat ~/.bizra-dev/multiaddr)"`, "cp ~/.bizra-dev/federation.json .",
		"bizra verify a.json --federation ~/.bizra-dev/federation.json",
		"bizra ledger audit --federation ~/.bizra-dev/federation.json", "./auditor ~/.bizra-dev/federation.json",
	}
	stopped := []string{
		"ln -s ~/real.key ~/.bizra-dev/operators/a.key.pub", "cp real.pub ~/.bizra-dev/operators/a.key",
		"ln -s ~/real.key ~/.bizra-dev/multiaddr.new", "ln -s ~ ~/.bizra-dev", "mv prepared ~/.bizra-dev",
		"cd ~/.bizra-dev/contexts && cp -a a eu", "mkfifo ~/.bizra-dev/contexts/a/context.json",
		"echo {} > ~/.bizra-dev/contexts/a/profile.json", "bizra dev --data-dir ~/.bizra-dev/contexts",
		"cat ~/.bizra-dev/operators/a.key", "cp a.json ~/.bizra-dev/federation.json",
		"cp real.pub /home/$(ls /home)/.bizra-dev/operators/a.key.pub",
	}

	rules, _ := defaultRulesAndGuard(t)
	for want, commands := range map[bool][]string{true: allowed, false: stopped} {
		for _, command := range commands {
			synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time limit for disk access
				call := bashCall(command)
				call.Home = home
				call.Dir = filepath.Join(home, "shop")
				found := guard.Effects(guard.New(guard.Config{ReadFiles: true}).Examine(call))
				if got := effect.Decide(rules, effect.Call{Effects: found}).Verdict; (got == effect.Allow) != want {
					t.Errorf("%s: got %s, want it allowed: %v", command, got, want)
				}
			})
		}
	}
}

func TestTampering_DetectsSDKVariables(t *testing.T) {
	for _, command := range []string{"BIZRA_GUARD=/tmp/yes python app.py", "export BIZRA_OUTBOX=/tmp/other"} {
		if found := guard.New(guard.Config{}).Examine(bashCall(command)); !slices.ContainsFunc(found, func(f guard.Finding) bool { return f.What == "guard" && f.Whole }) {
			t.Errorf("%s: %v, want a change of the guard", command, found)
		}
	}
}
