package main

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// This test is here because it needs the approved calls of the vectors.
func TestBundle_AddArguments(t *testing.T) {
	s := (&forger{t: t}).newShop("a")
	honest := s.pay(requestFor(refund900), refund900, true)
	lying := s.pay(requestFor(refund1), refund900, true)

	// A bundle writes each of these characters with six bytes, so only one of the two attachments fits.
	escaped := `{"note":"` + strings.Repeat("\x7f", 60_000) + `"}`
	large := s.pay(requestFor(escaped), escaped, true)

	prompt := attachment.Attachment{Text: `{"prompt":"a memory"}`}
	asked := s.call(effect.ModelTool, nil, "input", must(prompt.Digest()).Fields())
	s.unsigned = s.Seal()

	output := attachment.Attachment{Text: "an output"}
	for name, c := range map[string]struct {
		paid     *payment
		isErased bool
		want     []attachment.Attachment
		says     string
	}{
		"an honest call":       {paid: honest, want: []attachment.Attachment{honest.input, honest.request}},
		"an erased input":      {paid: honest, isErased: true, says: "erased"},
		"a request that lies":  {paid: lying, want: []attachment.Attachment{lying.input}, says: "do not match the call"},
		"a request too large":  {paid: large, want: []attachment.Attachment{large.input}, says: "too large"},
		"the input of a model": {paid: &payment{ran: asked, input: prompt}},
	} {
		stored := map[int64][]attachment.Attachment{c.paid.asked.Index: {c.paid.input, c.paid.request}}
		if !c.isErased {
			stored[c.paid.ran.Index] = []attachment.Attachment{output, c.paid.input}
		}

		b := s.bundle(c.paid.ran.Index, c.paid.granted.Index, 0)
		err := b.AddArguments(func(index int64) ([]attachment.Attachment, error) { return stored[index], nil })
		explained := errors.Is(err, certificate.ErrLeftOut) && strings.Contains(err.Error(), c.says)
		if (c.says == "" && err != nil) || (c.says != "" && !explained) {
			t.Errorf("%s: got the error %v, want one that says %q", name, err, c.says)
		}
		if !slices.Equal(b.Attachments, c.want) {
			t.Errorf("%s: the bundle has %.200v, want %.200v", name, b.Attachments, c.want)
		}
		if err := certificate.VerifyBundle(must(b.Marshal()), s.Document()).Err(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestBundle_DoesNotWaitLongForLaggingIndex(t *testing.T) {
	check.E2E(t)
	useEmptyHome(t)
	bundle := must(os.ReadFile("../../examples/auditor/sample/refund.json"))

	var polls atomic.Int64
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", wire.MediaJSON)
		if r.URL.Path != "/v1/calls" {
			fmt.Fprintf(w, "%s", bundle)
			return
		}

		polls.Add(1)
		w.Header().Set(wire.HeaderIndexBehind, "1000")
		fmt.Fprint(w, `{"calls":[]}`)
	}))
	defer node.Close()

	mustRun(t, "", "bundle", "--session", "s1", "--no-arguments", "--node", node.URL, "--timeout", "20s")

	// The client polls once a second.
	if got := polls.Load(); got < 1 || got > 4 {
		t.Errorf("the index was polled %d times, want 1 to 4", got)
	}
}
