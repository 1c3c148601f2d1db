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

func runDev(cmd *cobra.Command, _ []string) (err error) {
	log := newLogger(cmd, logLevel(cmd))
	dir := textFlag(cmd, "dir")
	if dir == "" {
		passing, err := os.MkdirTemp("", "bizra-dev-")
		if err != nil {
			return fmt.Errorf("make a folder for the data: %w", err)
		}
		defer os.RemoveAll(passing)
		dir = filepath.Join(passing, "federation")
	}
	d, err := openDev(cmd, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.close()) }()
	if err := d.start(cmd, log); err != nil {
		return err
	}
	return untilStopped(cmd, func() { log.Warn("SIGHUP has no effect: `bizra dev` has no configuration to reload") }, d.nodes...)
}

const (
	devRegions     = "abcdefghijklmnopqrstuvwxyz"
	devReadyWithin = 60 * time.Second
	devReadyPoll   = 50 * time.Millisecond
)

// dev is a federation whose nodes all run in this process.
type dev struct {
	dir     string
	regions int
	homes   []string
	nodes   []*node.Node
}

// openDev opens the federation in a folder, and creates it if there is none.
func openDev(cmd *cobra.Command, dir string) (*dev, error) {
	path := filepath.Join(dir, node.FileDocument)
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
	if err := sameShape(cmd, dir, doc); err != nil {
		return nil, err
	}
	d := &dev{dir: dir, regions: len(doc.Regions)}
	for _, r := range doc.Regions {
		for _, v := range r.Voters {
			d.homes = append(d.homes, filepath.Join(dir, v.Name))
		}
	}
	return d, nil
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

// start starts all nodes and waits until they are ready. The others join through the first one.
func (d *dev) start(cmd *cobra.Command, log *slog.Logger) error {
	host, port, err := net.SplitHostPort(textFlag(cmd, "http"))
	first, perr := strconv.Atoi(port)
	if err := errors.Join(err, perr); err != nil {
		return usagef("--http: it must be HOST:PORT such as %s: %w", httpDefault, err)
	}
	for i, home := range d.homes {
		cfg := node.Config{Home: home, Listen: []string{"/ip4/127.0.0.1/tcp/0"}, Version: programVersion(), Activity: filepath.Join(home, node.FileActivity), Log: log}
		cfg.API.OpenEntries = true // these nodes are only for trying things out
		cfg.HTTP = net.JoinHostPort(host, strconv.Itoa(first))
		if first != 0 {
			cfg.HTTP = net.JoinHostPort(host, strconv.Itoa(first+i))
		}
		if i > 0 {
			cfg.Join = d.nodes[0].Addresses()
		}
		n, err := node.Start(cmd.Context(), cfg)
		if err != nil {
			return err
		}
		d.nodes = append(d.nodes, n)
	}
	if err := awaitReady(cmd.Context(), d.nodes...); err != nil {
		return err
	}
	for _, n := range d.nodes {
		if err := announce(cmd, n); err != nil {
			return err
		}
	}
	if asJSON(cmd) {
		return nil
	}
	return d.greet(cmd.OutOrStdout())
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

func (d *dev) greet(w io.Writer) error {
	url := d.nodes[0].HTTPAddress()
	up, wait, offline := fmt.Sprintf("A region of %s is up.", words.Count(len(d.homes), "voter", "voters")), "", ""
	if d.regions > 1 {
		up = fmt.Sprintf("A federation of %d regions is up, %d nodes in all.", d.regions, len(d.homes))
		wait = " --wait attested"
		offline = fmt.Sprintf("\n  bizra bundle --session s1 --out bundle.json\n  bizra verify bundle.json --federation %s", words.Shell(filepath.Join(d.dir, node.FileDocument)))
	}
	_, err := fmt.Fprintf(w, `
%s Data are in %s.
Open %s/ in a browser, or in another terminal:

  export BIZRA_NODE=%s
  bizra keygen --out agent.key
  echo '{"action":"session.open","data":{"session":"s1"}}' | bizra submit --key agent.key%s
  bizra session show s1%s

Ctrl-C stops it.
`, up, d.dir, url, url, wait, offline)
	return err
}

func (d *dev) close() error {
	var errs []error
	for _, n := range d.nodes {
		errs = append(errs, n.Close())
	}
	return errors.Join(errs...)
}
