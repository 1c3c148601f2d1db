package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/newfederation"
	"github.com/bizra/bizra/test/kit/proc"
	"github.com/bizra/bizra/test/kit/workload"
)

const (
	agentsCount  = 16  // together they stay within the default quotas
	sessionSteps = 200 // 100 tool calls
)

// startRegion starts the only voter of the region in dir, which it bootstraps if necessary.
func startRegion(bizra, dir string) (*proc.Node, error) {
	if _, err := os.Stat(dir); err != nil {
		err := newfederation.Run("--name", "bench", "--region-names", "a", "--voters", "1", "--out", dir)
		if err != nil {
			return nil, err
		}
	}
	return proc.Start(proc.Config{
		Binary: bizra, DataDir: filepath.Join(dir, "a-1"), Log: filepath.Join(dir, "a-1.log"),
		Flags: []string{"--call-index=false"},
	}) // the index would still be catching up during the export
}

// fill submits sessions until the ledger has at least the given number of entries, and waits until they are certified.
// It returns their number.
func fill(ctx context.Context, url, dir string, entries int64) (size int64, err error) {
	node, err := client.New(client.Config{URLs: []string{url}})
	if err != nil {
		return 0, err
	}
	defer node.Close()

	var missing atomic.Int64
	err = proc.Poll(ctx, "wait for the region", func(ctx context.Context) error {
		s, err := node.Status(ctx)
		if err != nil || !s.Ready {
			return errors.Join(errors.New("it is not ready"), err)
		}
		missing.Store(entries - s.Ledger.Size)
		return nil
	})
	if err != nil {
		return 0, err
	}
	if missing.Load() > 0 {
		fmt.Fprintf(os.Stderr, "Submitting %d proofs to the region in %s.\n", missing.Load(), dir)
		agents, ctx := errgroup.WithContext(ctx)
		for range agentsCount {
			agents.Go(func() error { return work(ctx, node, dir, &missing) })
		}
		if err := agents.Wait(); err != nil {
			return 0, err
		}
	}

	s, err := node.Status(ctx)
	if err != nil {
		return 0, err
	}

	return s.Ledger.Size, proc.Poll(ctx, "wait for a certificate", func(ctx context.Context) error {
		list, err := node.Certificates(ctx, s.Ledger.Size-1, 1)
		if err == nil && len(list.Certificates) == 0 {
			err = errors.New("none covers the last entry")
		}
		return err
	})
}

// work registers a new agent, which then submits sessions while entries are missing.
func work(ctx context.Context, c *client.Client, dir string, missing *atomic.Int64) error {
	known, err1 := c.Context(ctx)
	operatorKey, err2 := pci.LoadKey(filepath.Join(dir, "operators", "a.key"))
	key, err3 := pci.GenerateKey()
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}

	operator := workload.Agent{
		Client: c,
		Signer: client.Sender{Key: operatorKey, AgentType: pci.AgentSAT},
		Known:  known,
		Record: &workload.Record{},
	}

	agent := workload.Agent{Client: c, Signer: client.Sender{Key: key, AgentID: "agent-" + rand.Text()}, Known: known}
	register := workload.RegisterAttendedStep(known.Region, agent.Signer.AgentID, key.Public())
	if _, err := operator.Submit(ctx, register); err != nil {
		return err
	}

	for missing.Add(-sessionSteps-1) > -sessionSteps-1 {
		agent.Record = &workload.Record{} // one record would keep every proof in memory
		walk, err := agent.Open(ctx, strings.ToLower(rand.Text()))
		if err != nil {
			return err
		}
		if _, err := workload.StepAll(ctx, sessionSteps, walk); err != nil {
			return err
		}
	}

	return nil
}
