// Package services tests nodes with third-party services: an OpenID Connect provider, and the receiver of an
// OpenTelemetry collector. It is a separate module, so that bizra does not depend on them.
package services

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/newfederation"
	"github.com/bizra/bizra/test/kit/program"
)

const patience = time.Minute

// region is a region of nodes, each in its own process.
type region struct {
	t     *testing.T
	dir   string
	bizra string // path of the program
	first string // multiaddr of the node that was started first
	nodes []string
}

func newRegion(t *testing.T, voters int) *region {
	t.Helper()
	dir := t.TempDir()
	program.Build(t, dir, "bizra")

	r := &region{t: t, dir: dir, bizra: filepath.Join(dir, "bizra")}
	check.NoError(t, newfederation.Run("--name", "demo", "--region-names", "eu", "--voters", fmt.Sprint(voters), "--open-registration", "--out", filepath.Join(dir, "demo")))
	return r
}

// run runs a bizra command and returns its output.
func (r *region) run(args ...string) string {
	r.t.Helper()
	out, err := exec.Command(r.bizra, args...).Output()
	if err != nil {
		r.t.Fatalf("bizra %v: %v", args, err)
	}
	return string(out)
}

// start starts a voter, and waits until it listens.
func (r *region) start(i int, http string, options ...string) (url string) {
	r.t.Helper()
	args := append([]string{"node", "--data-dir", filepath.Join(r.dir, "demo", fmt.Sprintf("eu-%d", i+1)), "--listen", "/ip4/127.0.0.1/tcp/0", "--http", http, "--log-level", "warn"}, options...)
	if r.first != "" {
		args = append(args, "--join", r.first)
	}

	ctx, cancel := context.WithCancel(context.Background())
	node := exec.CommandContext(ctx, r.bizra, args...)
	node.Cancel = func() error { return node.Process.Signal(os.Interrupt) }
	node.WaitDelay = patience
	node.Stderr = os.Stderr
	out, err := node.StdoutPipe()
	if err == nil {
		err = node.Start()
	}
	if err != nil {
		r.t.Fatal(err)
	}

	r.t.Cleanup(func() {
		cancel()
		_ = node.Wait() // the test interrupted it
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	fields := strings.Fields(line)
	if err != nil || len(fields) != 4 {
		r.t.Fatalf("%q, %v", line, err)
	}
	if r.first == "" {
		r.first = fields[2]
	}

	r.nodes = append(r.nodes, fields[3])
	return fields[3]
}

// awaitReady waits until all nodes can serve.
func (r *region) awaitReady() {
	r.t.Helper()
	for _, node := range r.nodes {
		eventually(r.t, "node "+node+" is ready", func() bool {
			res, err := http.Get(node + "/readyz")
			if err != nil {
				r.t.Fatal(err)
			}
			_ = res.Body.Close()
			return res.StatusCode == http.StatusOK
		})
	}
}

func eventually(t *testing.T, what string, is func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !is(); <-time.After(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("after %v, it is not so that %s", patience, what)
		}
	}
}

// freeAddress returns a free address, for a server whose address must be known before it starts.
func freeAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}
