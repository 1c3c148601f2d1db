package localapi

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/node/page"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/service/approval"
	"github.com/bizra/bizra/service/govern"
)

// pageApprovals lets users list and approve calls on the page, like `bizra approve` and `bizra approve`.
type pageApprovals struct {
	home      *govern.Governor
	userAgent string
}

// Waiting implements [page.Approvals].
func (a pageApprovals) Waiting(context.Context) ([]page.Waiting, error) {
	all := a.home.Approvals().WaitingCalls()
	list := make([]page.Waiting, 0, len(all))
	for _, w := range all {
		_, agent, _ := strings.Cut(w.AgentID, ".") // all agents here have the same prefix, the machine's name
		p := page.Waiting{
			ID:       w.ID,
			Agent:    agent,
			Folder:   format.Tilde(w.Folder),
			Tool:     w.Tool,
			Effects:  w.Effects,
			Rule:     w.Rule,
			Message:  w.Message,
			Ends:     w.Ends(),
			Approved: w.Approved(),
			Once:     w.Once,
		}

		p.Digest = w.Digest()
		p.Project = format.Tilde(w.RealProject)
		if err := a.home.Approvals().Check(w); err != nil {
			p.Warning = "Warning: " + err.Error() + "."
		} else if w.Ending {
			p.Warning = "You ended this approval, but the region has not accepted that yet."
		}

		p.At, _ = time.Parse(time.RFC3339, w.At) // the hook wrote it
		for _, m := range w.Arguments() {
			p.Input = append(p.Input, page.Argument{Name: m.Name, Text: ArgumentText(m.Value)})
		}
		list = append(list, p)
	}

	return list, nil
}

// find reads a call once, and only if it is what the page showed.
func (a pageApprovals) find(id, digest string) (*approval.Request, error) {
	w, err := a.home.Approvals().WaitingCall(id)
	if errors.Is(err, approval.ErrNotWaiting) {
		return nil, page.ErrNotWaiting
	}
	if err == nil && w.Digest() != digest {
		return nil, page.ErrChanged
	}
	return w, err
}

// Approve implements [page.Approvals].
func (a pageApprovals) Approve(ctx context.Context, id, digest string, d time.Duration, passphrase []byte) error {
	w, err := a.find(id, digest)
	if err != nil {
		return err
	}

	var s *approval.StandingApproval
	if d == page.Always {
		if s, err = a.home.Approvals().NewStanding(w.Rule, w.RealProject, w.ToolVersion); err != nil {
			return err
		}
	}

	err = Approve(ctx, a.home, w, s, max(d, 0), a.userAgent, func() (pci.Signer, error) {
		return OpenApprover(a.home.ApproverPath(), func() ([]byte, error) { return passphrase, nil })
	})
	if errors.Is(err, keyfile.ErrPassphrase) {
		return page.ErrPassphrase
	}
	return err
}

// Refuse implements [page.Approvals].
func (a pageApprovals) Refuse(ctx context.Context, id, digest string) error {
	w, err := a.find(id, digest)
	if err != nil {
		return err
	}
	return a.home.Approvals().Refuse(ctx, w)
}
