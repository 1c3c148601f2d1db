package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/client"
	"github.com/bizra/bizra/internal/proc"
	"github.com/bizra/bizra/internal/workload"
)

const (
	stepTimeout = 40 * time.Second
	lineMax     = 200 // characters shown of a line

	// Ports on other machines. On this one, the system chooses free ports.
	firstPort     = 4420
	firstHTTPPort = 8420
)

type demo struct {
	out     io.Writer
	verbose bool
	bizra   string // path of the program
	dir     string
	hosts   []host
	began   time.Time

	voters []*voter       // of all regions
	agent  workload.Agent // registered in region a
	record workload.Record
}

// host is another machine that runs voters.
type host struct{ ip, program string }

type voter struct {
	name, region string
	cfg          proc.Config
	node         *proc.Node
	ready        proc.Ready
}

func (d *demo) run(ctx context.Context) error {
	defer func() {
		for _, v := range d.voters {
			if v.node != nil {
				v.node.End()
			}
		}
	}()
	fmt.Fprintf(d.out, "Steps, in %s:\n", d.dir)
	for i, s := range []struct {
		title string
		do    func(context.Context)
	}{
		{"Create a federation of four regions with three voters each", d.createFederation},
		{"Start the voters, each as a process", d.startVoters},
		{"Register an agent in region a and submit signed proofs", d.submitProofs},
		{"Kill the leader of region a while agents submit proofs", d.killLeader},
		{"Check that no acknowledged proof is lost", d.checkInclusion},
		{"Submit proofs that must be refused", d.submitBadProofs},
		{"Wait until other regions have checked and cosigned the ledger of region a", d.awaitAttested},
		{"Let region d lie: a thief with a voter's keys signs another ledger of the same size", d.lieAsRegion},
		{"Continue without region d", d.continueWithout},
		{"Let region d return with new keys, which the others approve", d.readmit},
		{"Stop all nodes and check what is on their disks", d.checkDisks},
		{"Check a proof offline, with only the federation document", d.verifyOffline},
	} {
		fmt.Fprintf(d.out, "\n%d. %s  [%s]\n", i+1, s.title, since(d.began))
		stepCtx, cancel := context.WithTimeoutCause(ctx, stepTimeout, fmt.Errorf("the step took longer than %v", stepTimeout))
		err := try(func() { s.do(stepCtx) })
		cancel()
		if err != nil {
			fmt.Fprintf(d.out, "\nFAILED in step %d (%s) after %s\n", i+1, s.title, since(d.began))
			return errors.Join(err, context.Cause(ctx))
		}
	}
	fmt.Fprintf(d.out, `
What it proves
   Nothing acknowledged was lost, although a leader was killed with SIGKILL. The region continued by itself.
   Nothing was done twice, and each refusal names its rule.
   Nobody has to trust a region: others execute its ledger again, and anyone can check a bundle offline.
   A region that lies is caught and gets no more votes, while the others continue. It returns only if they agree.

What it does not prove
   All of it ran for one party. Of four regions one may lie, of seven two; more could certify a lie together.

Done in %s. `+"`make demo DEMO_FLAGS=-v`"+` shows every command.
`, since(d.began))
	return nil
}

// failure ends a step; see [try].
type failure struct{ error }

// must ends the step if there is an error.
func must(err error) {
	if err != nil {
		panic(failure{err})
	}
}

// got returns the value, or ends the step if there is an error.
func got[T any](value T, err error) T {
	must(err)
	return value
}

// try runs a step and returns the error that ended it.
func try(step func()) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case failure:
			err = r.error
		default:
			panic(r)
		}
	}()
	step()
	return nil
}

func since(t time.Time) string { return fmt.Sprintf("%.1f s", time.Since(t).Seconds()) }

// say prints a result.
func (d *demo) say(format string, args ...any) { fmt.Fprintf(d.out, "   "+format+"\n", args...) }

// show prints a command or its output with -v.
func (d *demo) show(text string) {
	if !d.verbose {
		return
	}
	for line := range strings.Lines(text) {
		if r := []rune(strings.TrimRight(line, "\n")); len(r) > 0 {
			fmt.Fprintf(d.out, "     %s\n", string(r[:min(len(r), lineMax)]))
		}
	}
}

// command runs bizra, which must succeed, and returns its output.
func (d *demo) command(ctx context.Context, args ...string) string {
	out, _ := d.exits(ctx, 0, args...)
	return out
}

// exits runs bizra, which must exit with the given code, and returns its output.
func (d *demo) exits(ctx context.Context, code int, args ...string) (stdout, stderr string) {
	line := "$ bizra " + strings.Join(args, " ")
	d.show(line)
	c := exec.CommandContext(ctx, d.bizra, args...) //nolint:gosec // the program to demonstrate
	c.Dir = d.dir
	var out, errOut bytes.Buffer
	c.Stdout, c.Stderr = &out, &errOut
	err := c.Run()
	d.show(out.String() + errOut.String())
	if exit := new(exec.ExitError); err != nil && !errors.As(err, &exit) {
		must(fmt.Errorf("%s: %w", line, err))
	}
	if ended := c.ProcessState.ExitCode(); ended != code {
		must(fmt.Errorf("%s: exit code is %d, want %d:\n%s%s", line, ended, code, out.String(), errOut.String()))
	}
	return out.String(), errOut.String()
}

// write writes a file into the folder of the demo.
func (d *demo) write(name string, text []byte) {
	must(os.WriteFile(filepath.Join(d.dir, name), text, 0o600))
}

// start starts voters and waits until they listen.
func (d *demo) start(ctx context.Context, voters ...*voter) {
	for _, v := range voters {
		d.show("$ bizra " + strings.Join(v.cfg.Args(), " ") + " 2>>" + filepath.Base(v.cfg.Log) + " &")
		v.node = got(proc.Start(v.cfg))
	}
	for _, v := range voters {
		v.ready = got(v.node.Ready(ctx))
	}
}

// parallel runs tasks concurrently. If one fails, the others are cancelled and the step ends.
func parallel(ctx context.Context, tasks ...func(context.Context)) {
	all, ctx := errgroup.WithContext(ctx)
	for _, task := range tasks {
		all.Go(func() error { return try(func() { task(ctx) }) })
	}
	must(all.Wait())
}

func (d *demo) of(regions ...string) (voters []*voter) {
	for _, v := range d.voters {
		if slices.Contains(regions, v.region) {
			voters = append(voters, v)
		}
	}
	return voters
}

// client returns a client that reads the node's own state, without asking the leader.
func (v *voter) client() (*client.Client, error) {
	return client.New(client.Config{URLs: []string{v.ready.HTTP}, Stale: true, RetriesMax: -1})
}

func (v *voter) status(ctx context.Context) (*client.Status, error) {
	c, err := v.client()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.Status(ctx)
}

// await polls the status of voters until ok returns true for each.
func await(ctx context.Context, voters []*voter, what string, ok func(*client.Status) bool) {
	for _, v := range voters {
		must(proc.Poll(ctx, fmt.Sprintf("wait until %s %s", v.name, what), func(ctx context.Context) error {
			s, err := v.status(ctx)
			if err == nil && !ok(s) {
				err = fmt.Errorf("its status: %s, %d entries", s.Reason, s.Ledger.Size)
			}
			return err
		}))
	}
}

// awaitReady waits until voters can serve.
func awaitReady(ctx context.Context, voters []*voter) {
	await(ctx, voters, "can serve", func(s *client.Status) bool { return s.Ready })
}

// awaitEqual waits until every voter of region a has all entries. Followers learn of the last ones a moment later.
func (d *demo) awaitEqual(ctx context.Context) {
	var size int64
	for _, v := range d.of("a") {
		size = max(size, got(v.status(ctx)).Ledger.Size)
	}
	await(ctx, d.of("a"), "has all entries", func(s *client.Status) bool { return s.Ready && s.Ledger.Size >= size })
}
