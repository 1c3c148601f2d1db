package main

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/bizra/bizra/hook"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/page"
	"github.com/bizra/bizra/pci"
)

// pageApprovals lets users list and approve calls on the page, like `bizra approvals` and `bizra approve`.
type pageApprovals struct{ home *hook.Home }

// Waiting implements [page.Approvals].
func (a pageApprovals) Waiting(context.Context) ([]page.Waiting, error) {
	all := a.home.WaitingCalls()
	list := make([]page.Waiting, 0, len(all))
	for _, w := range all {
		_, agent, _ := strings.Cut(w.AgentID, ".") // all agents here have the same prefix, the machine's name
		p := page.Waiting{ID: w.ID, Agent: agent, Folder: tilde(w.Folder), Tool: w.Tool, Effects: w.Effects, Rule: w.Rule, Message: w.Message, Ends: w.Ends(), Approved: w.Approved(), Once: w.Once}
		p.At, _ = time.Parse(time.RFC3339, w.At) // the hook wrote it
		for _, m := range w.Input.Members() {
			p.Input = append(p.Input, page.Argument{Name: m.Name, Text: argumentText(m.Value)})
		}
		list = append(list, p)
	}
	return list, nil
}

func (a pageApprovals) find(id string) (*hook.Waiting, error) {
	w, err := a.home.WaitingCall(id)
	if errors.Is(err, hook.ErrNotWaiting) {
		return nil, page.ErrNotWaiting
	}
	return w, err
}

// Approve implements [page.Approvals].
func (a pageApprovals) Approve(ctx context.Context, id string, d time.Duration, passphrase []byte) error {
	w, err := a.find(id)
	if err != nil {
		return err
	}
	err = approve(ctx, a.home, w, d, func() (pci.Signer, error) {
		return openApprover(a.home.ApproverPath(), func() ([]byte, error) { return passphrase, nil })
	})
	if errors.Is(err, keyfile.ErrPassphrase) {
		return page.ErrPassphrase
	}
	return err
}

// Refuse implements [page.Approvals].
func (a pageApprovals) Refuse(_ context.Context, id string) error {
	w, err := a.find(id)
	if err != nil {
		return err
	}
	return a.home.Refuse(w)
}
