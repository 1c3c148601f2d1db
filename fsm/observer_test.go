package fsm_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
)

// layerLog is an observer that records its calls.
type layerLog struct{ seen []string }

func (l *layerLog) Enter(x fsm.Layer) { l.seen = append(l.seen, "+"+x.String()) }

func (l *layerLog) Leave(x fsm.Layer) { l.seen = append(l.seen, "-"+x.String()) }

func TestObserver_SeesEveryLayer(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Market))
	a := r.RegisterAgent("alice")
	giveGPULicense(r, "alice", "acme", 8)
	head := r.OpenAndAdvanceSession(a, "s").Head
	var log layerLog
	m, err := fsm.Open(r.Store, fsm.Config{Region: "a", Observer: &log})
	if err != nil {
		t.Fatal(err)
	}

	r.Machine = m
	r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", "computing", "observation", 1, "resource", map[string]any{"type": "gpu", "quantity": 8}), head))
	var want []string
	for _, l := range fsm.Layers() {
		want = append(want, "+"+l.String(), "-"+l.String())
	}

	if !slices.Equal(log.seen, want) {
		t.Errorf("told %v, want %v", log.seen, want)
	}

	log.seen = nil
	r.SubmitExpect(pci.RejectFateViolation, a.Sign("session.transition", fsmtest.Transition("s", "computing", "approval", "prompt"), onlyTip(r, "s")))
	if got := strings.Join(log.seen, " "); got != "+claims -claims +fate -fate +conduct -conduct +ledger -ledger" {
		t.Errorf("a refusal by FATE went through %s", got)
	}
}

// onlyTip is the only tip of a session.
func onlyTip(r *fsmrig.Rig, id string) string {
	r.T.Helper()
	s, err := r.View().Session(id)
	if err != nil || len(s.Tips) != 1 {
		r.T.Fatalf("session %s: %+v, %v", id, s, err)
	}
	return s.Tips[0].Hash.String()
}
