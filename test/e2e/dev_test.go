package e2e

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestDev pastes the commands that `bizra dev` prints, before and after a restart. The folder's name needs quotes.
func TestDev(t *testing.T) {
	t.Parallel()
	testDev(t, "--voters 1", 5, 4)
}

// TestDev_Tree does the same with a tree. The commands then work in a child, and verify a bundle with the root's
// document.
func TestDev_Tree(t *testing.T) {
	t.Parallel()
	testDev(t, "--tree --regions 2", 5, 6)
}

func testDev(t *testing.T, shape string, commandsMin, nodes int) {
	cfg := tourConfig{
		Dir: t.TempDir(), Log: t.Output(),
		Env: []string{
			"HOME=" + t.TempDir(), "BIZRA_HOME=",
			"PATH=" + builtPrograms(t).dir + string(os.PathListSeparator) + os.Getenv("PATH"),
		},
	}

	sh, err := newShell(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer sh.close()

	start := func(command string, ready ...string) *background {
		t.Helper()
		b, err := startBackground(t.Context(), sh, tourStep{Command: command, Want: append([]string{anyText}, ready...)}, cfg)
		if err != nil {
			if b != nil {
				_ = b.stop() // the first error says more
			}
			t.Fatal(err)
		}
		return b
	}

	session := func(options string, meanwhile func()) (listening []string) {
		dev := start(`bizra dev --data-dir ~/"my dev" `+shape+" "+options, "…Press Ctrl-C to stop.")
		defer func() {
			if err := dev.stop(); err != nil {
				t.Error(err)
			}
		}()

		commands := regexp.MustCompile(`(?m)^  ((?:export|bizra) (?:.*\\\n)*.*)$`).FindAllStringSubmatch(dev.output(), -1)
		if len(commands) < commandsMin {
			t.Fatalf("%d commands, want at least %d:\n%s", len(commands), commandsMin, dev.output())
		}

		for _, c := range commands {
			if strings.HasPrefix(c[1], "bizra node --join") {
				err = start(c[1], withoutDeadlines("This node is a read replica in region a…")).stop()
			} else {
				err = sh.step(t.Context(), tourStep{Command: withoutDeadlines(c[1])}, false)
			}
			if err != nil {
				t.Fatalf("the suggested command %q failed: %v", c[1], err)
			}
		}

		meanwhile()
		return regexp.MustCompile(`(?m)^listening .*`).FindAllString(dev.output(), -1)
	}

	prints := func(command, want string) {
		t.Helper()
		Await(t, command+" prints "+want, func(context.Context) error {
			if out, _, err := sh.run(command); err != nil || !strings.Contains(out, want) {
				return fmt.Errorf("%s: %w", out, err)
			}
			return nil
		})
	}

	first := session("--http 127.0.0.1:0", func() { prints(`bizra dev --data-dir ~/"my dev"`, "is already running") })
	second := session("--traffic", func() {
		prints("bizra log", "example-trainer")
		prints("bizra market licenses", "globex")
		if !strings.Contains(shape, "--tree") {
			prints("bizra pattern list", "asks")
			prints("bizra pattern find", "Searched 4 reports and published 0 passages")
			prints("bizra pattern show $(bizra pattern list | grep -o '^injected-[0-9a-f]*')", "reported 4 times")
		}
	})
	if len(first) != nodes || !slices.Equal(first, second) {
		t.Errorf("the nodes listened at\n%s\nand after the restart at\n%s",
			strings.Join(first, "\n"), strings.Join(second, "\n"))
	}
}

// devLoginTour uses the login of the `bizra dev` in the default directory, beside a second one with the same names. Their
// ports are not the default ones.
const devLoginTour = `
~~~console tour background
$ env USER=ada bizra dev --regions 2 --voters 1 --http 127.0.0.1:0
…
To submit a proof and verify it, paste this into another terminal:

  bizra session step try-1 …
…
…Press Ctrl-C to stop.
~~~

~~~console tour background
$ bizra dev --regions 1 --voters 1 --http 127.0.0.1:0 --data-dir ~/other
…
  export BIZRA_CONTEXT=~/other/contexts/a
…
…Press Ctrl-C to stop.
~~~

~~~console tour background
$ bizra node --join "$(cat ~/.bizra-dev/multiaddr)" > >(tee replica.log)
…
Press Ctrl-C to stop.…
~~~

A read replica works like a voter, and a node of another region gets that region's keys.

~~~console tour
$ replica=$(awk '/^listening/ {print $4}' replica.log)
$ url() { echo http://$(grep -A2 "\"$2\"" $1/ports.json | grep -o '127.0.0.1:[0-9]*'); }
$ bizra session step s1 --tool refund --args '{"amount":900}' --ask --node $replica
$ echo $?
3
$ call=$(bizra approve | grep -o '^[0-9a-f]*-[0-9]*')
$ bizra approve $call --node $replica --approver-key ~/.bizra-dev/operators/a.key 2>&1 | grep -c 'use a voter'
1
$ bizra approve $call --node $replica
$ bizra session step s1 --tool refund --args '{"amount":900}' --ask --node $replica --wait attested
$ bizra bundle --session s1 --out s1.json --node $replica
$ bizra verify s1.json --federation ~/.bizra-dev/federation.json | grep ^what
…approved by "ada" (rule payment): refund amount=900…
$ bizra log show --with-attachments ${call#*-} --node $replica | grep -q amount
$ bizra log --node $replica --context none
$ bizra market pay you 1 --yes --node $(url ~/.bizra-dev b-1)
…
…of region b
~~~

The user's approver key can't approve the calls of other owners, so the operator's key does.

~~~console tour
$ bizra keygen --out stranger.key
$ bizra session step s3 --key stranger.key --tool refund --args '{"amount":5}' --ask
$ echo $?
3
$ bizra approve $(bizra approve | grep -o '^[0-9a-f]*-[0-9]*')
$ bizra log --by ada --verdict held | grep -c 'approved by ada'
2
$ bizra session step s3 --key stranger.key --tool refund --args '{"amount":5}' --ask | grep -o '"approver":"operator-'
"approver":"operator-
$ bizra bundle --session s3 --out s3.json
$ bizra verify s3.json --federation ~/.bizra-dev/federation.json | grep -o -m 1 'approved by "ada"'
approved by "ada"
$ bizra verify s3.json --federation ~/.bizra-dev/federation.json | grep -o 'signed by "operator-'
signed by "operator-
$ bizra ledger audit --csv --by ada 2>/dev/null | grep -o -m 1 ',ada,operator-'
,ada,operator-
$ bizra bundle $(bizra log --json --by ada --limit 1 | grep -o -m 1 '"grant": *[0-9]*' | tr -dc 0-9) --out grant.json
$ bizra verify grant.json --federation ~/.bizra-dev/federation.json | grep -o 'ada, as operator-'
ada, as operator-
~~~

An operator's key can't approve a call that requires its agent's owner, but the user's approver key can.

~~~console tour
$ echo 'rules: [{name: own, ask: {tool: ship}, by: owner}]' > own.yaml
$ bizra constitution apply --layer region own.yaml --yes
$ bizra session step s4 --tool ship --ask
$ echo $?
3
$ bizra approve $(bizra approve | grep -o '^[0-9a-f]*-[0-9]*')
$ bizra session step s4 --tool ship --ask | grep -o '"approved_by":"ada"'
"approved_by":"ada"
~~~

The user is in team finance.

~~~console tour
$ echo 'rules: [{name: large, ask: {tool: wire}, by: "team:finance"}]' > team.yaml
$ bizra constitution apply --layer region team.yaml --yes
$ bizra session step s5 --key stranger.key --tool wire --ask
$ echo $?
3
$ bizra approve $(bizra approve | grep -o '^[0-9a-f]*-[0-9]*')
$ bizra session step s5 --key stranger.key --tool wire --ask | grep -o '"approved_by":"ada"'
"approved_by":"ada"
~~~

A proposal comes with a command for the other region's login.

~~~console tour
$ bizra federation propose --region a --market-supply 1000000 --market-resource gpu=64@2.5 --yes
$ bizra federation show | grep -o 'bizra federation approve .*' | sh -e && echo done
…
done
~~~

The login signs for no other federation, and is never trusted for verification.

~~~console tour
$ bizra session step s2 --command ls --node $(url ~/other a-1) 2>&1 | head -n 1
bizra: --key is required…
$ bizra market pay you 1 --yes --node $(url ~/other a-1) --context ~/.bizra-dev/contexts/a 2>&1 | head -n 1
bizra: specify either --key…
$ bizra session step s2 --command ls --node $(cat ~/other/multiaddr) 2>&1 | head -n 1
bizra: --key is required…
$ bizra login --node $(cat ~/other/multiaddr) 2>&1 | head -n 1
…log in with an invitation first
$ bizra verify s1.json --context ~/.bizra-dev/contexts/a 2>&1 | head -n 1
bizra: --federation is required…
$ bizra ledger audit 2>&1 | grep -c 'NOT VERIFIED'
1
~~~

Everything else outranks it, unless the user selects it.

~~~console tour
$ outranks() { ! bizra session show s1 >/dev/null 2>&1 && bizra session show s1 --context ~/.bizra-dev/contexts/a; }
$ BIZRA_INVITATION=bz1 outranks
$ BIZRA_CONTEXT=~/other/contexts/a outranks
$ touch ~/.bizra/service.lock && outranks && rm ~/.bizra/service.lock && bizra session show s1
$ bizra login --federation ~/other/federation.json --operator-key ~/other/operators/a.key --node $(cat ~/other/multiaddr)
$ outranks && bizra login --use none
~~~
`

// devPolicyTour starts the federation of [devLoginTour] again, with a limit of LIMIT.
const devPolicyTour = `
~~~yaml policy.yaml
version: 1
extends: default
rules:
  - {name: daily-limit, deny: {tool: refund}, above: {sum: amount, limit: LIMIT, per: day}}
~~~

~~~console tour
$ ls ~/.bizra-dev/contexts | wc -l
0
~~~

~~~console tour background
$ bizra dev --constitution policy.yaml
…
The regions have adopted policy.yaml as their constitution.
…
…Press Ctrl-C to stop.
~~~

~~~console tour
$ bizra constitution show --context ~/.bizra-dev/contexts/b | grep -c 'limit: LIMIT'
1
$ change=$(bizra log | awk '/activated version/ {last = $1} END {print last}')
$ bizra log show $change >shown && ! grep 'bizra ' shown
$ bizra bundle --call $change 2>&1 | grep -c 'contains no proof'
1
$ bizra session show s1
~~~
`

// devNewcomerTour starts a new federation, runs CHANGE, and joins a read replica, whose directory must be REPLICA.
// The first commands accept that another `bizra dev` of this machine may have the default port.
const devNewcomerTour = `
~~~yaml policy.yaml
version: 1
extends: default
rules:
  - {name: daily-limit, deny: {tool: refund}, above: {sum: amount, limit: 5000, per: day}}
~~~

~~~console tour
$ rm -rf ~/.bizra-dev
$ sendsToDev() { bizra status >/dev/null 2>&1 || "$@" 2>&1 | grep -q 'run .bizra dev. to start'; }
$ sendsToDev bizra session open s1 && sendsToDev bizra invite agent
$ bizra node --join "" 2>&1 | head -n 1
bizra: --join is empty: run …bizra dev…
~~~

~~~console tour background
$ bizra dev --regions 1 --voters 1 --http 127.0.0.1:0
…
…Press Ctrl-C to stop.
~~~

~~~console tour
$ CHANGE
~~~

~~~console tour background
$ bizra node --join "$(cat ~/.bizra-dev/multiaddr)"
…
…nodes/REPLICA
…
Press Ctrl-C to stop.…
~~~
`

func TestDev_StartsOverWithNewReadReplica(t *testing.T) {
	t.Parallel()
	r := newNewcomer(t)

	// Only the first federation gets a second version of its document, and the command says what that resets.
	const apply = "bizra constitution apply policy.yaml 2>notes && grep -q '^- finders:' notes"
	r.follow(strings.NewReplacer("~~~", "```", "CHANGE", apply, "REPLICA", "local-1").Replace(devNewcomerTour), 5)
	r.follow(strings.NewReplacer("~~~", "```", "CHANGE", "true", "REPLICA", "local-2").Replace(devNewcomerTour), 5)
}

// devInvitationTour runs the command of an invitation beside `bizra dev`. It then creates a server's data directory,
// so that commands prefer that server and fail. The --context that their error suggests must select `bizra dev` again.
const devInvitationTour = `
~~~console tour background
$ bizra dev --regions 1 --voters 1 --http 127.0.0.1:0
…
…Press Ctrl-C to stop.
~~~

~~~console tour background
$ bash -c "exec $(bizra invite read-replica --name reports)"
…
…this node is serving requests…
~~~

~~~console tour
$ bizra session step s1 --tool refund --args '{"amount":900}' --ask 2>&1 | grep -c 'held until'
1
$ bizra bundle --session s1 2>&1 | grep -c 'bizra log --session s1'
1
$ mkdir -p ~/.bizra/nodes/server && cp ~/.bizra-dev/invited/reports/node.json ~/.bizra/nodes/server
$ bizra session step s2 --command ls 2>&1 | grep -c 'did not use .bizra dev.'
1
$ eval "bizra session step s2 --command ls $(bizra status 2>&1 | grep -o -e '--context [^ ]*/a')"
~~~
`

func TestDev_InvitedNodeRunsBesideIt(t *testing.T) {
	t.Parallel()
	r := newNewcomer(t)

	r.follow(strings.ReplaceAll(devInvitationTour, "~~~", "```"), 6)
}

func TestDev_LogsInAndAppliesPolicy(t *testing.T) {
	t.Parallel()
	r := newNewcomer(t)

	r.follow(withoutDeadlines(strings.ReplaceAll(devLoginTour, "~~~", "```")), 20)
	for _, limit := range []string{"5000", "7000"} {
		r.follow(strings.NewReplacer("~~~", "```", "LIMIT", limit).Replace(devPolicyTour), 5)
	}
}

// newNewcomer returns a reader with an empty home directory.
func newNewcomer(t *testing.T) *reader {
	return &reader{t, tourConfig{Dir: t.TempDir(), Env: []string{
		"HOME=" + t.TempDir(), "BIZRA_HOME=",
		"PATH=" + builtPrograms(t).dir + string(os.PathListSeparator) + os.Getenv("PATH"),
	}}}
}
