package main

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/bizra/bizra/pci"
)

// boundCommand is this program's first argument if it runs as the server of [bound].
const boundCommand = "bound"

// bound measures a limit that no region can exceed on this machine, even with free consensus, state and disks. It is a
// process that receives the same HTTP requests, decodes the proofs, verifies their signatures, and answers. It makes no
// decisions and stores nothing.
type bound struct{ single }

func startBound(ctx context.Context, r *region, dir string) (*bound, error) {
	s, err := startSingle(ctx, r, filepath.Join(dir, "log"), boundCommand)
	return &bound{s}, err
}

const (
	verifyAtOnce = 64 // signatures in a batch; larger batches are not faster
	verifyQueue  = 1024
)

// beBound serves at an address until the process is killed.
func beBound(args []string) error {
	if len(args) != 1 {
		return fmt.Errorf("arguments %q: want an address", args)
	}
	waiting := make(chan *verified, verifyQueue)
	go verify(waiting)
	return serve(args[0], func(_ context.Context, lines [][]byte) error { return verifyAll(lines, waiting) })
}

// verified is a proof whose signature must be verified.
type verified struct {
	env  *pci.Envelope
	done chan error
}

// verify verifies the signatures of waiting proofs in batches.
func verify(waiting <-chan *verified) {
	for first := range waiting {
		batch := []*verified{first}
		envs := []*pci.Envelope{first.env}
		for more := true; more && len(batch) < verifyAtOnce; {
			select {
			case v := <-waiting:
				batch = append(batch, v)
				envs = append(envs, v.env)
			default:
				more = false
			}
		}

		for i, err := range pci.VerifyBatch(envs) {
			batch[i].done <- err
		}
	}
}

func verifyAll(lines [][]byte, waiting chan<- *verified) error {
	proofs := make([]*verified, len(lines))
	for i, line := range lines {
		env, err := pci.Decode(line)
		if err != nil {
			return err
		}
		proofs[i] = &verified{env: env, done: make(chan error, 1)}
		waiting <- proofs[i]
	}

	for _, p := range proofs {
		if err := <-p.done; err != nil {
			return err
		}
	}

	return nil
}

// settle returns at once, because a bound stores nothing.
func (*bound) settle(context.Context) error { return nil }
