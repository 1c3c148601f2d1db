package outbox

import (
	"testing"
	"time"

	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/test/kit/check"
)

// FuzzStandIn checks that the default constitution accepts the stand-in of any record.
func FuzzStandIn(f *testing.F) {
	for _, data := range []string{
		`{`,
		`{"effects":7,"meta":[]}`,
		`{"effects":[],"approval":"prompt","observation":1.0}`,
		`{"effects":[{"does":"delete","what":"personal","where":"home"}],"meta":{"verdict":"denied","log":{"id":"a"}}}`,
	} {
		f.Add([]byte(data))
	}
	h := newOutbox(f)
	rules, err := constitution.Default()
	if err != nil {
		f.Fatal(err)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		downgradeLateDenial(&store.Item{Kind: store.ItemDenied, At: store.FormatTime(time.Time{}), Step: store.Step{Data: data}})

		item := &store.Item{Kind: store.ItemCall, Step: store.Step{Data: h.redactCredentials(data)}}
		replaced, err := pci.Parse(standInStep(item).Data, pci.Limits{})
		check.NoError(t, err)

		fields := redact.Fields(replaced)
		fields["session"] = "s"
		step, err := pci.FromGo(fields)
		check.NoError(t, err)

		verdict, err := fsm.EvaluateStep(toolcall.Context{Policy: rules.Policy(nil), ClaimedSNR: 1}, step)
		check.NoError(t, err)
		if verdict.Reason != "" {
			t.Errorf("the stand-in of %q gets %+v, want it to pass", data, verdict)
		}
	})
}

func TestWithholdRefusedAttachments_DropsTheirDigests(t *testing.T) {
	refused := `{"command":"echo AKIA` + `Q3ZL7WN2XK5TB4YH"}`
	for _, c := range []struct {
		input, directories string
		sent               int
	}{
		{`{"command":"ls"}`, `{"dir":"/srv"}`, 2},
		{`{"command":"ls"}`, refused, 1},
		{refused, `{"dir":"/srv"}`, 0},
		{`{"password":"hunter2"}`, `{"dir":"/work"}`, 0},
	} {
		var step StepData
		step.Input = step.Attach(c.input)
		step.Directories = step.Attach(c.directories)
		data, err := pci.Parse(step.Step().Data, pci.Limits{})
		check.NoError(t, err)

		fields := redact.Fields(data)
		attachments := withholdRefusedAttachments(fields, data, step.Attachments)
		signed, err := pci.FromGo(fields)
		check.NoError(t, err)
		if len(attachments) != c.sent {
			t.Errorf("%+v: %d attachments are sent, want %d", c, len(attachments), c.sent)
		}
		if named := attachment.DigestsIn(signed); len(named) != c.sent {
			t.Errorf("%+v: %d attachments are named, want %d", c, len(named), c.sent)
		}
		if attachment.IsPrivate(signed.At("input")) != (c.sent == 0) {
			t.Errorf("%+v: the signed input is %s", c, signed.At("input").Canonical())
		}
	}
}
