package page_test

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/node/page"
)

// rightPassphrase is the correct passphrase for [fakeApprovals].
const rightPassphrase = "correct horse"

// fakeApprovals keeps waiting calls in memory.
type fakeApprovals struct {
	mu    sync.Mutex
	calls []page.Waiting
}

// newApprovals returns two waiting calls.
func newApprovals(now time.Time) *fakeApprovals {
	const day = 24 * time.Hour
	return &fakeApprovals{calls: []page.Waiting{
		{
			ID:     "m3xk",
			Digest: "of-m3xk",
			Agent:  "copilot-cli",
			Folder: "~/shop/orders-db",
			Tool:   "Bash",
			Input: []page.Argument{
				{
					Name: "command",
					Text: "psql -h orders-db.prod orders <<'END'\nupdate carts set state = 'old'\nwhere updated_at < now() - interval '90 days'\nEND",
				},
				{Name: "timeout", Text: "60000"},
			},
			Effects: []effect.Effect{{Does: "write", What: "data", Where: "remote", Labels: "production"}},
			Rule:    "production-change",
			Message: "Changes data of production. A person must agree.",
			At:      now.Add(-18 * time.Hour),
			Ends:    now.Add(day - 18*time.Hour),
		},
		{
			ID:     "k7f2",
			Digest: "of-k7f2",
			Agent:  "claude-code",
			Folder: "~/shop/checkout",
			Tool:   "Bash",
			Input: []page.Argument{
				{Name: "command", Text: "git fetch && git reset --hard origin/main"},
				{Name: "description", Text: "Start again from a clean copy of main."},
			},
			Effects: []effect.Effect{
				{Does: "delete", What: "edits", Where: "project", Whole: true, Lost: true},
				{Does: "read", What: "code", Where: "remote"},
			},
			Rule:    "uncommitted-work",
			Message: "Discards work that is not committed. Commit or stash it first.",
			At:      now.Add(-8 * time.Minute),
			Ends:    now.Add(day - 8*time.Minute),
		},
	}}
}

// Waiting implements [page.Approvals].
func (a *fakeApprovals) Waiting(context.Context) ([]page.Waiting, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.calls), nil
}

func (a *fakeApprovals) change(id, digest string, change func(i int)) error {
	a.mu.Lock()
	defer a.mu.Unlock()

	i := slices.IndexFunc(a.calls, func(w page.Waiting) bool { return w.ID == id })
	if i < 0 {
		return page.ErrNotWaiting
	}
	if a.calls[i].Digest != digest {
		return page.ErrChanged
	}

	change(i)
	return nil
}

// Approve implements [page.Approvals].
func (a *fakeApprovals) Approve(_ context.Context, id, digest string, d time.Duration, passphrase []byte) error {
	if string(passphrase) != rightPassphrase {
		return page.ErrPassphrase
	}
	return a.change(id, digest, func(i int) {
		a.calls[i].Approved, a.calls[i].Once, a.calls[i].Ends = true, d == 0, time.Now().Add(max(d, time.Hour))
	})
}

// Refuse implements [page.Approvals].
func (a *fakeApprovals) Refuse(_ context.Context, id, digest string) error {
	return a.change(id, digest, func(i int) { a.calls = slices.Delete(a.calls, i, i+1) })
}
