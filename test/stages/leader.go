package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/workload"
)

const (
	region     = "a"
	stepMillis = 100 // of log time
)

// leader has the parts of a region's leader through which a transition passes, and the sessions of its clients.
type leader struct {
	dir      string
	store    *pebblestore.Store
	machine  *fsm.Machine
	index    pausedIndex
	verifier *pci.Verifier
	analyzer *leaderanalysis.Engine
	calls    workload.Calls

	startMillis int64
	known       client.Context
	sessions    []session

	sentBytes, commandBytes int
}

type session struct {
	id, head string
	sender   client.Sender
}

// openLeader creates a region with open sessions in an empty directory.
func openLeader(ctx context.Context, dir string, calls workload.Calls) (*leader, error) {
	storeOptions := pebblestore.Options{Series: fsm.Series(), Logger: slog.New(slog.DiscardHandler)}
	store, err := pebblestore.Open(filepath.Join(dir, "state"), storeOptions)
	if err != nil {
		return nil, err
	}
	machine, err := fsm.Open(store, fsm.Config{Region: region})
	if err != nil {
		return nil, err
	}
	index, err := callindex.Open(ctx, filepath.Join(dir, "index"))
	if err != nil {
		return nil, err
	}

	l := &leader{
		dir:         dir,
		store:       store,
		machine:     machine,
		index:       pausedIndex{index},
		verifier:    pci.NewVerifier(),
		analyzer:    leaderanalysis.NewEngine(),
		calls:       calls,
		startMillis: time.Now().UnixMilli(),
	}
	if err := l.bootstrap(); err != nil {
		return nil, err
	}
	return l, l.index.catchUp(ctx, machine)
}

func (l *leader) close() error { return errors.Join(l.index.Close(), l.store.Close()) }

// bootstrap applies the genesis, registers the agents and opens their sessions.
func (l *leader) bootstrap() error {
	fed := fsmtest.New(1, 1, fsmtest.DefaultRules)
	l.known = client.Context{PolicyHash: fed.Document.Constitution.PolicyHash(), Region: region}
	if _, err := l.apply(fsm.EncodeGenesis(l.startMillis, fed.Document.Canonical()), nil); err != nil {
		return err
	}

	submit := func(proof *pci.Envelope) ([]fsm.Receipt, error) {
		return l.apply(fsm.EncodeProofs(l.startMillis, [][]byte{proof.Canonical()}), nil)
	}

	operator := fed.Operator(region, l.startMillis)
	signers := make([]*fsmtest.Sender, agents)
	for i := range signers {
		signers[i] = fed.Agent(fmt.Sprint("agent-", i), l.startMillis)
		register := workload.RegisterAttendedStep(region, signers[i].AgentID, signers[i].Key.Public())
		if _, err := submit(operator.Sign(register.Action, register.Data, "")); err != nil {
			return err
		}
	}

	for i := range sessions {
		id := fmt.Sprintf("%.13X", sha256.Sum256(fmt.Append(nil, i)))
		signer := signers[i%agents]
		opening := workload.OpenStep(region, id)
		receipts, err := submit(signer.Sign(opening.Action, opening.Data, ""))
		if err != nil {
			return err
		}

		sender := client.Sender{Key: signer.Key, AgentID: signer.AgentID}
		l.sessions = append(l.sessions, session{id: id, head: receipts[0].Head, sender: sender})
	}

	return nil
}

func (l *leader) apply(command []byte, decoded []*pci.Envelope) ([]fsm.Receipt, error) {
	last, _ := l.machine.AppliedIndex()
	results, err := l.machine.Apply([]fsm.Command{{Index: last + 1, Term: 1, Data: command, Decoded: decoded}})
	if err != nil {
		return nil, err
	}
	return results[0].Receipts, nil
}

// sign returns a session's next step, as the SDK sends it by default.
func (l *leader) sign(s *session, step int) ([]byte, error) {
	call := l.calls.Step(s.id, step, "")
	data, err := pci.FromGo(call.Data)
	if err != nil {
		return nil, err
	}

	payload := &client.Payload{Action: call.Action, Data: data, StateHash: &s.head}
	proof, err := client.Complete(payload, s.sender, l.known)
	if err != nil {
		return nil, err
	}
	return proof.Submission(), nil
}

// commit takes one step in each session of a batch, in one command. It leaves any error in costs.
func (l *leader) commit(costs *meter, batch []session, step int) {
	sent := make([][]byte, len(batch))
	costs.each("client", func(i int) (err error) {
		sent[i], err = l.sign(&batch[i], step)
		l.sentBytes += len(sent[i])
		return err
	})
	costs.each("secrets", func(i int) error {
		secret.Find(string(sent[i]))
		return nil
	})

	proofs := make([]*pci.Envelope, len(batch))
	attachments := make([][]attachment.Attachment, len(batch))
	costs.each("open", func(i int) (err error) {
		proofs[i], attachments[i], err = attachment.Open(sent[i])
		return err
	})
	costs.run("verify", func() error { return errors.Join(l.verifier.VerifyBatch(proofs)...) })

	analyses := make([]*outcome.Analysis, len(batch))
	costs.each("analyze", func(i int) error {
		signedMicros := proofs[i].TimestampMicros()
		analyses[i] = l.analyzer.Analyze(l.machine.Policy(), proofs[i].Payload.Data, attachments[i], signedMicros, nil)
		return nil
	})

	// Only followers have this stage. The leader applies the envelopes that it has opened.
	envelopes := make([][]byte, len(batch))
	costs.each("decode", func(i int) error {
		envelopes[i] = proofs[i].Canonical()
		_, err := pci.DecodeShared(envelopes[i])
		return err
	})
	if costs.err != nil {
		return
	}

	command := fsm.EncodeProofs(l.startMillis+int64(step)*stepMillis, envelopes, analyses...)
	l.commandBytes += len(command)

	var receipts []fsm.Receipt
	costs.run("apply", func() (err error) {
		receipts, err = l.apply(command, proofs)
		return err
	})

	// A view waits for the goroutine that writes the store.
	costs.run("write", func() error { return fsm.WithView(l.machine, func(*fsm.View) error { return nil }) })

	for i := range receipts {
		costs.err = cmp.Or(costs.err, workload.CheckGated(&receipts[i].Details))
		batch[i].head = receipts[i].Head
		l.index.Offer(proofs[i], analyses[i], &receipts[i])
	}
}

// printSizes writes the bytes per transition. The leader must be closed, so that the index has no write-ahead log.
func (l *leader) printSizes(w io.Writer, transitions int) error {
	index, err := os.Stat(filepath.Join(l.dir, "index"))
	if err != nil {
		return err
	}

	_, err = fmt.Fprintf(w, "bytes: request %d, command %d, index %d\n",
		l.sentBytes/transitions, l.commandBytes/transitions, index.Size()/int64(transitions))
	return err
}
