package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/newfederation"
	"github.com/bizra/bizra/test/kit/proc"
)

// Files that [newfederation.Run] writes.
const (
	dirFederation   = "demo"
	fileDocument    = dirFederation + "/federation.json"
	fileOperatorKey = dirFederation + "/operators/a.key"
)

const (
	votersPerRegion = 3
	retriesMax      = 30  // of a request; enough for several elections
	proofsPerPhase  = 100 // before the leader is killed, and after that
)

// cluster has the running nodes.
type cluster struct {
	nodes  []*node        // all that were started, beginning with the voters of region a
	region *client.Client // for all voters of region a
}

// node is a process of `bizra node`.
type node struct {
	*proc.Node

	cfg    proc.Config
	ready  proc.Ready
	client *client.Client // reads this node's own data
}

// startNode starts a node, and does not wait for it.
func (d *demo) startNode(cfg proc.Config) (*node, error) {
	cfg.Binary = filepath.Join(d.programs, "bizra")
	cfg.Dir = d.dir
	cfg.Log = d.path(filepath.Base(cfg.DataDir) + ".log")
	process, err := proc.Start(cfg)
	if err != nil {
		return nil, err
	}

	started := &node{Node: process, cfg: cfg}
	d.nodes = append(d.nodes, started)
	return started, nil
}

func (c *cluster) killNodes() {
	for _, n := range c.nodes {
		n.End()
	}
}

func (n *node) awaitListening(ctx context.Context) (err error) {
	if n.ready, err = n.Ready(ctx); err != nil {
		return err
	}
	n.client, err = client.New(client.Config{URLs: []string{n.ready.HTTP}, Stale: true})
	return err
}

// await polls until a condition holds. It gives up if the node exits.
func (n *node) await(ctx context.Context, what string, holds func(context.Context) bool) error {
	err := proc.Poll(ctx, "wait until "+what, func(ctx context.Context) error {
		if n.ExitCode() >= 0 || holds(ctx) {
			return nil
		}
		return errors.New("it has not happened")
	})
	if n.ExitCode() >= 0 {
		return fmt.Errorf("the node in %s has exited:\n%s", n.cfg.DataDir, n.LogTail(10))
	}
	return err
}

func (n *node) awaitReady(ctx context.Context) error {
	if err := n.awaitListening(ctx); err != nil {
		return err
	}
	return n.await(ctx, n.ready.Name+" is ready", func(ctx context.Context) bool {
		status, err := n.client.Status(ctx)
		return err == nil && status.Ready
	})
}

// asOperator returns the flags with which a command signs as the operator of region a.
func (c *cluster) asOperator() string {
	return " --node " + c.nodes[0].ready.HTTP + " --operator-key " + fileOperatorKey
}

func (d *demo) startRegions(ctx context.Context) error {
	out := filepath.Join(d.dir, dirFederation)
	if err := newfederation.Run("--name", "demo", "--region-names", "a,b,c,d", "--out", out); err != nil {
		return err
	}
	if err := d.startVoters(ctx); err != nil {
		return err
	}

	var urls []string
	for _, voter := range d.nodes {
		if err := voter.awaitReady(ctx); err != nil {
			return err
		}
		urls = append(urls, voter.ready.HTTP)
	}

	d.sayf("%d processes are running. Each region is a Raft cluster, and replays the ledgers of the others.", len(urls))
	region, err := client.New(client.Config{URLs: urls[:votersPerRegion], RetriesMax: retriesMax})
	d.region = region
	return err
}

// startVoters starts all voters. They find each other through the first one.
func (d *demo) startVoters(ctx context.Context) error {
	var join []string
	for _, region := range []string{"a", "b", "c", "d"} {
		for i := range votersPerRegion {
			dataDir := fmt.Sprintf("%s/%s-%d", dirFederation, region, i+1)
			voter, err := d.startNode(proc.Config{DataDir: dataDir, Join: join})
			if err != nil {
				return err
			}

			if join == nil {
				if err := voter.awaitListening(ctx); err != nil {
					return err
				}
				join = []string{voter.ready.Address}
			}
		}
	}
	return nil
}

func (d *demo) joinReadReplica(ctx context.Context) error {
	multiaddr := d.nodes[0].ready.Address
	d.sayf("$ bizra node --join %s", multiaddr)
	replica, err := d.startNode(proc.Config{DataDir: "replica", Join: []string{multiaddr}})
	if err != nil {
		return err
	}

	// The node prints the command with which an operator accepts it.
	accept := regexp.MustCompile(`bizra access accept \w{4}(-\w{4}){3}`)
	err = replica.await(ctx, "the node asks to join", func(context.Context) bool {
		return accept.MatchString(replica.Log())
	})
	if err != nil {
		return err
	}

	command := accept.FindString(replica.Log())
	d.sayf("$ %s", command)
	if _, err := d.execute(ctx, command+" --yes"+d.asOperator()); err != nil {
		return err
	}

	if err := replica.awaitReady(ctx); err != nil {
		return err
	}
	if err := replica.awaitProofs(ctx, d.allowed); err != nil {
		return err
	}
	d.sayf("The node is now a read replica, and its own copy of the ledger has the refund.")
	return nil
}

// awaitProofs waits until the node's own ledger has each proof at the index in its receipt.
func (n *node) awaitProofs(ctx context.Context, receipts ...*outcome.Receipt) error {
	for _, want := range receipts {
		err := n.await(ctx, fmt.Sprintf("%s has entry %d", n.ready.Name, *want.Index), func(ctx context.Context) bool {
			got, err := n.client.Receipt(ctx, want.Digest)
			return err == nil && got.Index != nil && *got.Index == *want.Index
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *demo) killLeader(ctx context.Context) error {
	voters := slices.Clone(d.nodes[:votersPerRegion])
	before, err := d.submitProofs(ctx, "before", proofsPerPhase)
	if err != nil {
		return err
	}

	leader, err := findLeader(ctx, voters)
	if err != nil {
		return err
	}
	killed := time.Now()
	if err := voters[leader].Kill(); err != nil {
		return err
	}
	d.sayf("Sent SIGKILL to %s after %d acknowledged proofs.", voters[leader].ready.Name, len(before))

	first, err := d.submitProofs(ctx, "first", 1)
	if err != nil {
		return err
	}
	d.sayf("Failover was automatic: the next proof was acknowledged %.1f s later.", time.Since(killed).Seconds())

	after, err := d.submitProofs(ctx, "after", proofsPerPhase-1)
	if err != nil {
		return err
	}
	if voters[leader], err = d.restartVoter(ctx, voters[leader], voters[(leader+1)%len(voters)]); err != nil {
		return err
	}

	acked := slices.Concat(before, first, after)
	for _, voter := range voters {
		if err := voter.awaitProofs(ctx, acked...); err != nil {
			return err
		}
	}
	d.sayf("Nothing was lost: all %d voters, including the restarted one, have all %d proofs.", len(voters), len(acked))
	return nil
}

// submitProofs opens sessions, one after the other, and returns the receipts.
func (d *demo) submitProofs(ctx context.Context, prefix string, count int) (receipts []*outcome.Receipt, _ error) {
	for i := range count {
		payload, err := client.OpenPayload(fmt.Sprint(prefix, "-", i))
		if err != nil {
			return nil, err
		}

		receipt, err := d.submit(ctx, payload)
		if err != nil {
			return nil, err
		}
		if err := receipt.Err(); err != nil {
			return nil, err
		}
		receipts = append(receipts, receipt)
	}
	return receipts, nil
}

// findLeader returns the index of the voter that leads the region.
func findLeader(ctx context.Context, voters []*node) (leader int, err error) {
	err = proc.Poll(ctx, "find the leader", func(ctx context.Context) error {
		leader = slices.IndexFunc(voters, func(voter *node) bool {
			status, err := voter.client.Status(ctx)
			return err == nil && status.Raft.State == "leader"
		})
		if leader < 0 {
			return errors.New("there is none")
		}
		return nil
	})
	return leader, err
}

// restartVoter starts a stopped voter on new ports. It finds its region through peer.
func (d *demo) restartVoter(ctx context.Context, stopped, peer *node) (*node, error) {
	voter, err := d.startNode(proc.Config{DataDir: stopped.cfg.DataDir, Join: []string{peer.ready.Address}})
	if err != nil {
		return nil, err
	}
	if err := voter.awaitReady(ctx); err != nil {
		return nil, err
	}
	return voter, nil
}
