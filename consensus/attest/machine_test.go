package attest_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
)

// TestMachine_RetriesLostProposal: Raft may lose a proposal silently.
func TestMachine_RetriesLostProposal(t *testing.T) {
	w := newWorld(t, 4, 1)
	z, b := w.regions["a"], w.nodes["b-1"]
	z.appendAndSeal(w, 1)
	w.deliver(func(p packet) bool { return p.to == "b-1" })
	b.syncMirror("a")
	b.region.proposed = nil
	w.tick(attest.RetryMillis - 1)
	if len(b.region.proposed) != 0 {
		t.Fatal("the vote was proposed again too early")
	}

	w.tick(1)
	if len(b.region.proposed) != 1 {
		t.Fatalf("%d proposals after %d ms", len(b.region.proposed), attest.RetryMillis)
	}
}

// TestMachine_ToleratesClockSetBack: correcting a clock that was a day ahead delays nothing.
func TestMachine_ToleratesClockSetBack(t *testing.T) {
	w := newWorld(t, 4, 1)
	z, b := w.regions["a"], w.nodes["b-1"]
	const day = 24 * 3600 * 1000
	w.now += day
	z.appendAndSeal(w, 1)
	w.deliver(func(p packet) bool { return p.to == "b-1" })
	b.syncMirror("a")
	b.region.proposed = nil
	w.now -= day
	for range attest.RetryMillis/1000 + 1 { // the first tick only detects the change
		w.tick(1000)
	}

	if len(b.region.proposed) != 1 {
		t.Errorf("%d proposals of the vote that was lost", len(b.region.proposed))
	}
	if w.stats["start exchange"] == 0 {
		t.Error("no exchange was started")
	}
}

// TestMachine_FollowerOnlyResponds: a follower only receives messages and responds to requests.
func TestMachine_FollowerOnlyResponds(t *testing.T) {
	w := newWorld(t, 4, 3)
	z := w.regions["a"]
	z.appendAndSeal(w, 1)
	for range 5 {
		w.deliver(func(packet) bool { return true })
		for _, n := range w.allNodes() {
			n.syncMirror("a")
		}
		for _, name := range w.regionNames() {
			w.regions[name].commit()
			w.regions[name].applyAll()
		}
		w.tick(3000)
	}

	for _, n := range w.allNodes() {
		if st := n.machine.Status(); n.id[2] != '1' && st.Leading {
			t.Errorf("%s leads", n.id)
		}
	}

	for _, p := range w.sent {
		if p.from != "" && p.from[2] != '1' {
			t.Errorf("%s spoke: %s", p.from, w.describe(p.data))
		}
	}

	if len(w.certs["a"]) == 0 {
		t.Fatal("nothing was attested, so nothing was shown")
	}

	// b-3 responds with b's cosignature if it does not know the certificate.
	b := w.nodes["b-3"]
	b.crash()
	b.start()
	request := w.newRequest("a", w.checkpointMessage(z.servedLedger(w, "").checkpoints[0].Checkpoint()))
	b.callers["a"] = w.nodes["a-1"]
	b.step(attest.Requested{Region: "a", Exchange: request})
	w.wantEvents("b-3 > a-1: cosignature by b", 1)
}

// TestMachine_RaisesOneAlarmPerRefusal checks that there is one alarm for each checkpoint and region.
func TestMachine_RaisesOneAlarmPerRefusal(t *testing.T) {
	w := newWorld(t, 4, 1)
	z, a := w.regions["a"], w.nodes["a-1"]
	z.appendAndSeal(w, 1)
	c := z.servedLedger(w, "").checkpoints[0].Checkpoint()
	keys := attest.NewKeys("b", w.fed.LogKeys["b"], w.fed.Cosign["b"])
	for i := range 10 {
		data, err := keys.Refuse(attest.Refusal{
			Checkpoint: c,
			Code:       "entry",
			Detail:     fmt.Sprintf("reason %d\n\x00", i),
		})
		w.mustSucceed(err)
		a.step(attest.Received{
			Data: (&attest.Message{Kind: attest.KindRefusal, Document: w.fed.Document.Version, Payload: data}).Encode(),
		})

		// A cosignature of an invented checkpoint withdraws the refusal, but must not allow another alarm.
		invented := *c
		invented.Size += int64(1 + i)
		line, err := keys.Cosign(invented.Body(), w.now/1000)
		w.mustSucceed(err)
		if st := w.regionStatus(a, "b"); i == 0 && (st.Refuses != "entry: reason 0  " || st.Missing != 1) {
			t.Fatalf("status of b = %+v, want the refusal and 1 missing cosignature", st)
		}
		a.step(attest.Received{Data: attest.EncodeCosignature(c.Document, "b", invented.Body(), line)})
	}

	if w.stats["alarm refused"] != 1 {
		t.Fatalf("%d alarms", w.stats["alarm refused"])
	}
}

// failingSigner signs no refusals.
type failingSigner struct{ attest.RegionSigner }

var errLostKey = errors.New("the key is lost")

func (failingSigner) Refuse(attest.Refusal) ([]byte, error) { return nil, errLostKey }

// TestMachine_DoesNotBlameMirrorForSignerError: a failure to sign is not reported as an error of the mirror that is
// open at that time.
func TestMachine_DoesNotBlameMirrorForSignerError(t *testing.T) {
	w := newWorld(t, 4, 1)
	z, b := w.regions["a"], w.nodes["b-1"]
	z.appendAndSeal(w, 1)
	b.syncMirror("a")
	var faults []error
	m, err := attest.New(attest.Config{
		Region: "b", Document: w.fed.Document, Views: errorRecordingViews{b, &faults},
		Signer: failingSigner{attest.NewKeys("b", w.fed.LogKeys["b"], w.fed.Cosign["b"])},
	}, w.now)
	w.mustSucceed(err)
	_, err = m.Step(w.now, attest.Leading{Leading: true})
	w.mustSucceed(err)
	bad := *z.servedLedger(w, "").checkpoints[0].Checkpoint()
	bad.State[0]++
	if _, err := m.Step(w.now, attest.Received{Data: w.checkpointMessage(&bad)}); !errors.Is(err, errLostKey) {
		t.Errorf("error %v", err)
	}
	if len(faults) != 0 {
		t.Errorf("the mirror was blamed: %v", faults)
	}
}

// errorRecordingViews records the errors of reading a mirror.
type errorRecordingViews struct {
	attest.Views
	errs *[]error
}

func (v errorRecordingViews) Mirror(origin string, fn func(*fsm.View) error) error {
	return v.Views.Mirror(origin, func(view *fsm.View) error {
		err := fn(view)
		if err != nil {
			*v.errs = append(*v.errs, err)
		}
		return err
	})
}

// TestMachine_IgnoresUnknownRegions checks that events about unknown regions do no harm.
func TestMachine_IgnoresUnknownRegions(t *testing.T) {
	w := newWorld(t, 4, 1)
	b := w.nodes["b-1"]
	for _, ev := range []attest.Event{
		attest.Executed{Origin: "z"},
		attest.Executed{Origin: "b"},
		attest.Diverged{Origin: "z"},
		attest.Diverged{Origin: "b"},
		attest.Requested{Region: "z", Exchange: &attest.Exchange{Version: 1}},
		attest.Requested{Region: "b", Exchange: w.newRequest("b")},
		attest.Responded{Region: "a"},
		attest.Applied{Result: attestation.Result{Origin: "z"}},
	} {
		if out, err := b.machine.Step(w.now, ev); err != nil || len(out) != 0 {
			t.Errorf("Step(%T) = %v, %v; want no output and no error", ev, out, err)
		}
	}

	if request := b.machine.TakeRequest("z"); request != nil {
		t.Errorf("the request for an unknown region is %+v, want none", request)
	}
}

func TestMachine_IgnoresMessageWithBadSignature(t *testing.T) {
	w := newWorld(t, 4, 1)
	b := w.nodes["b-1"]
	valid := validMessages(t, w.fed)[attest.KindCertificate]
	forged := bytes.Clone(valid)
	copy(forged[len(forged)-20:], "AAAAAAAA") // in the last cosignature

	for want, data := range [][]byte{forged, valid} {
		b.step(attest.Received{Data: data})
		w.wantEvents("b-1: learned that a is attested", want)
	}
	if invalid := b.machine.Status().Counts.Invalid; invalid != 1 {
		t.Errorf("%d messages count as invalid, want 1", invalid)
	}
}

func TestNew_ValidatesConfig(t *testing.T) {
	fed := fsmtest.New(4, 1)
	w := newWorld(t, 4, 1)
	valid := attest.Config{
		Region:   "a",
		Document: fed.Document,
		Views:    w.nodes["a-1"],
		Signer:   attest.NewKeys("a", fed.LogKeys["a"], fed.Cosign["a"]),
	}

	for name, change := range map[string]func(*attest.Config){
		"no document":             func(c *attest.Config) { c.Document = nil },
		"no views":                func(c *attest.Config) { c.Views = nil },
		"no signer":               func(c *attest.Config) { c.Signer = nil },
		"a region of no document": func(c *attest.Config) { c.Region = "z" },
	} {
		c := valid
		change(&c)
		if _, err := attest.New(c, startMillis); err == nil {
			t.Errorf("%s: taken", name)
		}
	}

	if _, err := attest.New(valid, startMillis); err != nil {
		t.Fatal(err)
	}
}
