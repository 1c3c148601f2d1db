package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/words"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/home"
)

func newDevCommand() *cobra.Command {
	c := &cobra.Command{Use: "dev", Short: "Run a region or a federation in one process, for tests", Args: takes(),
		Long: `dev creates a federation, and runs all its nodes in this process until you stop it. It then deletes all data, unless you name a
folder with --dir. An agent is registered with its first accepted proof.

Several regions attest each other, as in any federation. With four regions, one may lie or be down.`,
		Example: `  bizra dev
  bizra dev --regions 4 --voters 1
  bizra dev --voters 1 --dir ./dev   # keeps its data and can be started again`,
		RunE: runDev}
	restrict(c, "regions", c.Flags().Int("regions", 1, "number of regions; their names are a, b and so on"), "it must be from 1 to 26", between(1, len(devRegions)))
	addVotersFlag(c, "number of voters of each region: 1, 3 or 5")
	c.Flags().String("dir", "", "folder to keep the data in")
	c.Flags().String("http", httpDefault, "address of the first node's HTTP interface; the others take the next ports")
	addLogFlag(c, "error") // Raft's messages would hide the commands that the user tries
	return c
}

func runDev(cmd *cobra.Command, _ []string) error {
	log := newLogger(cmd, logLevel(cmd))
	dir := textFlag(cmd, "dir")
	if dir == "" {
		temporary, err := os.MkdirTemp("", "bizra-dev-")
		if err != nil {
			return fmt.Errorf("make a folder for the data: %w", err)
		}
		defer os.RemoveAll(temporary)
		dir = filepath.Join(temporary, "federation")
	}
	doc, err := openDev(cmd, dir)
	if err != nil {
		return err
	}
	nodes, err := startDev(cmd, dir, doc, log)
	if err == nil {
		err = untilStopped(cmd, func() { log.Warn("SIGHUP has no effect: `bizra dev` has no configuration to reload") }, nodes...)
	}
	for _, n := range nodes {
		err = errors.Join(err, n.Close())
	}
	return err
}

const (
	devRegions     = "abcdefghijklmnopqrstuvwxyz"
	devReadyWithin = 60 * time.Second
	devReadyPoll   = 50 * time.Millisecond
)

// openDev opens the federation in a folder, and creates it if there is none.
func openDev(cmd *cobra.Command, dir string) (*federation.Document, error) {
	path := filepath.Join(dir, home.FileDocument)
	if !exists(path) {
		regions := strings.Split(devRegions, "")[:intFlag(cmd, "regions")]
		if err := foundOpenFederation("dev", intFlag(cmd, "voters"), regions...).write(dir); err != nil {
			return nil, err
		}
	}
	doc, err := readDocument(path)
	if err != nil {
		return nil, err
	}
	return doc, sameShape(cmd, dir, doc)
}

// sameShape returns an error if the flags ask for another federation than the one in the folder.
func sameShape(cmd *cobra.Command, dir string, doc *federation.Document) error {
	for flag, has := range map[string]int{"regions": len(doc.Regions), "voters": len(doc.Regions[0].Voters)} {
		if f := cmd.Flags().Lookup(flag); f.Changed && f.Value.String() != strconv.Itoa(has) {
			return usagef("--%s %s: the federation in %s was created with %d: leave out the flag, or name a new folder with --dir", flag, f.Value, dir, has)
		}
	}
	return nil
}

// startDev starts all nodes and waits until they are ready. The others join through the first one. The caller must close the nodes,
// even after an error.
func startDev(cmd *cobra.Command, dir string, doc *federation.Document, log *slog.Logger) (nodes []*node.Node, err error) {
	host, text, err := net.SplitHostPort(textFlag(cmd, "http"))
	port, perr := strconv.Atoi(text)
	if err != nil || perr != nil {
		return nil, usagef("--http %q: it must be HOST:PORT, such as %s", textFlag(cmd, "http"), httpDefault)
	}
	for _, r := range doc.Regions {
		for _, v := range r.Voters {
			own := filepath.Join(dir, v.Name)
			cfg := node.Config{Home: own, Listen: []string{"/ip4/127.0.0.1/tcp/0"}, HTTP: net.JoinHostPort(host, strconv.Itoa(port)),
				Version: programVersion(), Activity: filepath.Join(own, home.FileActivity), Log: log}
			cfg.API.OpenEntries = true // these nodes are only for trying things out
			if cfg.OnLoopback() {
				if cfg.OpenMembership, err = openKeyFile(filepath.Join(dir, dirOperators, r.Name+".key")); err != nil {
					return nodes, err
				}
			}
			if len(nodes) > 0 {
				cfg.Join = nodes[0].Addresses()
			}
			n, err := node.Start(cmd.Context(), cfg)
			if err != nil {
				return nodes, err
			}
			if nodes = append(nodes, n); port != 0 {
				port++
			}
		}
	}
	if err := awaitReady(cmd.Context(), nodes...); err != nil {
		return nodes, err
	}
	for _, n := range nodes {
		err = errors.Join(err, announce(cmd, n))
	}
	if !asJSON(cmd) {
		greet(cmd.OutOrStdout(), dir, nodes[0].HTTPAddress(), len(doc.Regions), len(nodes))
	}
	return nodes, err
}

// awaitReady waits until all nodes are ready.
func awaitReady(ctx context.Context, nodes ...*node.Node) error {
	ctx, cancel := context.WithTimeout(ctx, devReadyWithin)
	defer cancel()
	for _, n := range nodes {
		for {
			s, err := n.Status()
			if err == nil && s.Ready {
				break
			}
			if failure := n.Failure(); failure != nil {
				return failure
			}
			if periodic.Sleep(ctx, devReadyPoll) != nil {
				return fmt.Errorf("node %s is not ready after %v: %s", n.Name(), devReadyWithin, s.Reason)
			}
		}
	}
	return nil
}

func greet(w io.Writer, dir, url string, regions, nodes int) {
	up, wait, offline := fmt.Sprintf("A region of %s is up.", words.Count(nodes, "voter", "voters")), "", ""
	if regions > 1 {
		up = fmt.Sprintf("A federation of %d regions is up, %d nodes in all.", regions, nodes)
		wait = " --wait attested"
		offline = fmt.Sprintf("\n  bizra bundle --session s1 --out bundle.json\n  bizra verify bundle.json --federation %s", words.Shell(filepath.Join(dir, home.FileDocument)))
	}
	fmt.Fprintf(w, `
%s Data are in %s.
Open %s/ in a browser, or in another terminal:

  export BIZRA_NODE=%s
  bizra keygen --out agent.key
  echo '{"action":"session.open","data":{"session":"s1"}}' | bizra submit --key agent.key%s
  bizra session show s1%s

Ctrl-C stops it.
`, up, dir, url, url, wait, offline)
}
