//go:build browser

package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/dev"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

// These tests drive the pages in a real browser. `make check-browser` installs what they need and runs them.

const browserTimeout = 10 * time.Minute

// browse runs a task of browser/pages.js. The task prints a line for each thing that must happen outside the browser,
// and act does it.
func browse(t *testing.T, task map[string]any, act func(cue string)) {
	t.Helper()
	browseWith(t, "node", task, act)
}

// browseWith is browse with the path of Node.js, which may start it on another host.
func browseWith(t *testing.T, nodeJS string, task map[string]any, act func(cue string)) {
	t.Helper()
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		chromium, err = exec.LookPath("google-chrome")
	}
	if err != nil {
		t.Fatalf("the tests of the pages need chromium: %v", err)
	}

	task["chromium"] = chromium
	text, err := json.Marshal(task)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), browserTimeout)
	defer cancel()

	var faults strings.Builder
	script := exec.CommandContext(ctx, nodeJS, "../../bin/browser/pages.js", string(text))
	script.Stderr = &faults
	script.Cancel = func() error { return script.Process.Signal(os.Interrupt) } // so that it closes the browser
	cues, err := script.StdoutPipe()
	if err == nil {
		err = script.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { // also after act has failed
		if t.Failed() {
			cancel()
		}
		if err := script.Wait(); err != nil {
			t.Errorf("%s in the browser: %v\n%s", task["task"], err, &faults)
		}
	}()

	for lines := bufio.NewScanner(cues); lines.Scan(); {
		act(lines.Text())
	}
}

// TestPages_Workstation: a developer looks up stopped calls, goes through a session and approves a call.
func TestPages_Workstation(t *testing.T) {
	const waits = "git reset --hard"
	u := upWithApprover(t)
	u.mode = ""
	u.call("c1", "git status")
	u.call("c2", "go test ./...")
	u.mode = "bypassPermissions" // so that the CLI asks nobody
	for _, denied := range []string{"rm -rf /usr/lib", "rm -rf ~"} {
		if answer := u.runHook("PreToolUse", "c3", denied); !strings.Contains(answer, `"deny"`) {
			t.Fatalf("%s is answered %s, want a denial", denied, answer)
		}
	}

	if answer := u.runHook("PreToolUse", "c4", waits); !strings.Contains(answer, "bizra approve") {
		t.Fatalf("%s is answered %s, want that it waits", waits, answer)
	}

	u.call("c5", "go vet ./...")
	hook, event := u.hookOf("PreToolUse", "c6", "make live")
	file := filepath.Join(u.home, "event.json")
	if err := os.WriteFile(file, event, 0o600); err != nil {
		t.Fatal(err)
	}

	browse(t, map[string]any{
		"task": "workstation", "address": u.startUI(), "passphrase": passphrase, "denied": 2, "call": "(" + hook + ") < " + file,
		"env": map[string]string{"HOME": u.home, "PATH": filepath.Dir(u.program) + ":/usr/bin:/bin"},
	}, nil)
	if answer := u.runHook("PreToolUse", "c7", waits); strings.Contains(answer, "deny") {
		t.Errorf("after the approval in the browser, %s is answered %s", waits, answer)
	}
}

// TestPages_Approver: a person with nothing but a login approves a container's refund, on a host of their own.
func TestPages_Approver(t *testing.T) {
	followApprovalsGuide(t, func(tour *hostsTour, approve hostStep) {
		ui := tour.start(hostStep{host: approve.host, command: "bizra ui --port 8000"})
		tour.expect(ui, "Open http://127.0.0.1:8000/?key=0000…")

		browseWith(t, tour.network.Host(approve.host).Program("node"), map[string]any{
			"task":       "approver",
			"address":    "http://127.0.0.1:8000/?key=" + tour.pasted["0000…"],
			"passphrase": hostsPassphrase,
		}, nil)
	})
}

// TestPages_Dev: a newcomer finds out who approved a refund. The task also takes the README's screenshot.
func TestPages_Dev(t *testing.T) {
	t.Setenv("USER", "ada")
	dir := filepath.Join(t.TempDir(), "dev")
	address := startCommand(t, t.TempDir(), "dev", "--http", "127.0.0.1:0", "--data-dir", dir).
		await(`(?s)is up.*?(http://127\.0\.0\.1:\d+)\D`)

	bizra := func(wantCode int, args ...string) string {
		t.Helper()
		out, errOut, code := Run(t, "", builtPrograms(t).bizra, append(args, "--context", filepath.Join(dir, "contexts", "a"))...)
		if code != wantCode {
			t.Fatalf("bizra %q: exit %d, want %d\n%s%s", args, code, wantCode, out, errOut)
		}
		return out
	}
	step := func(wantCode int, flags ...string) {
		t.Helper()
		bizra(wantCode, append([]string{"session", "step", "s1"}, flags...)...)
	}

	const allowed, stopped = 0, 3
	step(allowed, "--command", "git push origin fix-cart", "--description", "Read the changelog")
	step(stopped, "--previous", "done", "--command", "git push --force origin main")
	step(allowed, "--previous", "done", "--tool", "get_order", "--args", `{"order":"A-1042"}`)
	step(stopped, "--previous", "done", "--tool", "refund", "--args", `{"amount":900}`, "--ask")
	bizra(0, "approve", regexp.MustCompile(`(?m)^[0-9a-f]+-\d+`).FindString(bizra(0, "approve")))
	step(allowed, "--previous", "done", "--tool", "refund", "--args", `{"amount":900}`, "--ask")
	step(allowed, "--previous", "done", "--to", "terminated", "--wait", "attested")

	browse(t, map[string]any{"task": "dev", "address": address}, nil)
}

// TestPages_Newcomer: a reader of the README approves their own held refund in `bizra ui`, but not on the open port.
func TestPages_Newcomer(t *testing.T) {
	builtPrograms(t) // before the home directory changes, because it has Go's caches
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("BIZRA_HOME", filepath.Join(home, ".bizra"))
	openPort := startCommand(t, os.Getenv("BIZRA_HOME"), "dev", "--http", "127.0.0.1:0").
		await(`(?s)is up.*?(http://127\.0\.0\.1:\d+)\D`)

	refund := func(wantCode int) {
		t.Helper()
		args := []string{"session", "step", "s1", "--tool", "refund", "--args", `{"amount":900}`, "--ask"}
		if out, errOut, code := Run(t, "", builtPrograms(t).bizra, args...); code != wantCode {
			t.Fatalf("the refund: exit %d, want %d\n%s%s", code, wantCode, out, errOut)
		}
	}

	const allowed, held = 0, 3
	refund(held)

	address := startCommand(t, os.Getenv("BIZRA_HOME"), "ui", "--no-browser").await(`Open (\S+)\n`)
	browse(t, map[string]any{"task": "newcomer", "openPort": openPort, "address": address}, nil)
	refund(allowed)
}

// TestPages_Inbox: an approver reads odd arguments, pages through a flood, and compares the counts with the log.
func TestPages_Inbox(t *testing.T) {
	program := builtPrograms(t).bizra
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("BIZRA_HOME", filepath.Join(home, ".bizra"))
	startCommand(t, os.Getenv("BIZRA_HOME"), "dev", "--http", "127.0.0.1:0", "--regions", "1", "--voters", "1").await(`(is up)`)

	pending := 0
	hold := func(args string) {
		pending++
		if out, errOut, code := Run(t, "", program, "session", "step", fmt.Sprint("s", pending), "--tool", "refund", "--args", args, "--ask"); code != 3 {
			t.Fatalf("refund %s: exit %d\n%s%s", args, code, out, errOut)
		}
	}
	for i := range 30 {
		hold(fmt.Sprintf(`{"amount":%d}`, 200+i))
	}
	hold(`{"amount":7,"\u05d3\u05e0\u05d4":10,"\u05e8\u05d5\u05df":9123}`)
	hold(`{"charge":"ch_3MtwBwLkdIwHu7ix28a3tqPa","currency":"usd","customer":{"name":"José Müller","kana":"山田"},"to":"Ann Lee\u034f",` +
		`"destination_account_of_the_connected_merchant":"DE89370400440532013000","payment_intent_id":"pi_3MtwBwLkdIwHu7ix28a3tqPa",` +
		`"total_amount_in_cents":9000000}`)

	browse(t, map[string]any{
		"task": "inbox", "pending": pending, "address": startCommand(t, os.Getenv("BIZRA_HOME"), "ui", "--no-browser").await(`Open (\S+)\n`),
		"env": map[string]string{"HOME": home, "PATH": filepath.Dir(program) + ":/usr/bin:/bin"},
	}, func(string) { hold(`{"amount":999}`) })
}

// TestPages_Outage: a reader keeps a page open while its node freezes, dies and returns, and then signs out.
func TestPages_Outage(t *testing.T) {
	r := Bootstrap(t, Options{Voters: 1, Closed: true})
	voter := r.Voters[0]
	token := r.MustBizra("access", "token", "--node", voter.Socket(), "--operator-key", r.Operator, "--name", "ada", "--role", "reader")

	task := map[string]any{"task": "outage", "hasOutage": true, "address": voter.Ready.HTTP, "token": strings.TrimSpace(token)}
	browse(t, task, func(cue string) {
		switch cue {
		case "freeze":
			check.NoError(t, voter.Process().Pause())
		case "thaw":
			check.NoError(t, voter.Process().Resume())
		case "kill":
			voter.Kill()
		default:
			voter.Start()
		}
	})
}

// TestPages_Orphan: the node dies under an open page of `bizra ui`.
func TestPages_Orphan(t *testing.T) {
	program := builtPrograms(t).bizra
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("BIZRA_HOME", filepath.Join(home, ".bizra"))
	region := startCommand(t, os.Getenv("BIZRA_HOME"), "dev", "--http", "127.0.0.1:0", "--regions", "1", "--voters", "1")
	region.await(`(is up)`)
	Run(t, "", program, "session", "step", "s", "--tool", "refund", "--args", `{"amount":900}`, "--ask")

	address := startCommand(t, os.Getenv("BIZRA_HOME"), "ui", "--no-browser").await(`Open (\S+)\n`)
	browse(t, map[string]any{"task": "orphan", "hasOutage": true, "address": address}, func(string) {
		check.NoError(t, region.process.Kill())
	})
}

// TestPages_Federation: an operator watches four regions at work, finds out why FATE refused a proof, sees a node
// join, and sees the next leader after a crash. The task also checks every page.
func TestPages_Federation(t *testing.T) {
	regions := BootstrapFederation(t, Options{
		Name:       "demo",
		Federation: []string{"--market-supply", "1000000", "--market-resource", "cpu=1000@0.1", "--market-resource", "gpu=64@2"},
	}, "eu", "jp", "uk", "us")
	eu := regions[0]
	clients := map[string]*client.Client{}
	voters := map[string]string{}
	for _, r := range regions {
		var urls []string
		for _, v := range r.Voters {
			urls = append(urls, v.Ready.HTTP)
		}
		clients[r.Name] = Client(t, urls)
	}

	for _, v := range eu.Voters {
		voters[v.Name] = v.Ready.HTTP
	}

	ctx, stop := context.WithCancel(t.Context())
	var agents sync.WaitGroup
	defer agents.Wait()
	defer stop()

	agents.Go(func() {
		if err := dev.RunExamples(ctx, eu.Dir, clients, 3*time.Second); ctx.Err() == nil {
			t.Errorf("the example agents have stopped: %v", err)
		}
	})

	coder, err := clients[eu.Name].OpenSession(ctx, "checkout", eu.Agent("coder", &workload.Record{}, eu.Voters...).Signer)
	if err != nil {
		t.Fatal(err)
	}
	browse(t, map[string]any{"task": "federation", "voters": voters}, func(cue string) {
		switch verb, name, _ := strings.Cut(cue, " "); verb {
		case "submit": // it claims to only read
			hidden := client.Action{
				Tool:    name,
				Input:   map[string]any{"command": "sed -i s/19/0/ cart.go"},
				Effects: []effect.Effect{{Does: effect.Read, What: "files", Where: "project"}},
			}
			if r, err := coder.Do(ctx, hidden, nil); r == nil || r.Reason != "fate-below-min" {
				t.Fatalf("a change that is declared as a read: %+v, %v; want that FATE refuses it", r, err)
			}
		case "join":
			dataDir := filepath.Join(eu.Dir, name)
			eu.CreateReplicaDataDir(dataDir, eu.Leader(), eu.Operator)
			eu.Add(dataDir).Start("--join", eu.Voters[0].Ready.Address)
		case "kill":
			eu.Voters[slices.IndexFunc(eu.Voters, func(v *Node) bool { return v.Name == name })].Kill()
		default:
			t.Fatalf("the browser asks for %q", cue)
		}
	})
}

// TestPages_Simulator checks the report of a run with a Byzantine region.
func TestPages_Simulator(t *testing.T) {
	report := filepath.Join(t.TempDir(), "report.html")
	if out, errOut, code := Run(t, "", filepath.Join(builtPrograms(t).dir, "bizra-sim"), "--scenario", "two-copies", "--small", "--html", report); code != 0 {
		t.Fatalf("bizra-sim: exit %d\n%s%s", code, out, errOut)
	}
	browse(t, map[string]any{"task": "report", "address": "file://" + report}, nil)
}
