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
)

// FuzzStandIn checks that the default constitution accepts the stand-in of any record.
func FuzzStandIn(f *testing.F) {
	for _, data := range []string{
		`{`,
		`{"effects":7,"meta":[]}`,
		`{"effects":[],"approval":"click","observation":1.0}`,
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
		excuseIfLate(&store.Item{Kind: store.ItemDenied, At: store.FormatTime(time.Time{}), Step: store.Step{Data: data}})

		item := &store.Item{Kind: store.ItemCall, Step: store.Step{Data: h.withoutCredentials(data)}}
		replaced, err := pci.Parse(standIn(item).Data, pci.Limits{})
		succeed(t, err)

		fields := redact.Fields(replaced)
		fields["session"] = "s"
		step, err := pci.FromGo(fields)
		succeed(t, err)

		verdict, err := fsm.EvaluateStep(toolcall.Context{Policy: rules.Policy(nil), ClaimedSNR: 1}, step)
		if err != nil || verdict.Reason != "" {
			t.Errorf("the stand-in of %q gets %+v (%v), want that it passes", data, verdict, err)
		}
	})
}

func TestFoldersAreSignedOnlyWithBothAttachments(t *testing.T) {
	var step StepData
	step.Input = step.Attach(`{"command":"ls"}`)
	step.Directories = step.Attach(`{"dir":"/srv"}`)
	data, err := pci.Parse(step.Step().Data, pci.Limits{})
	succeed(t, err)

	for _, c := range []struct{ from, to, sent int }{{0, 2, 2}, {0, 1, 1}, {1, 2, 0}, {0, 0, 0}} {
		texts, withFolders := sendableTexts(data, step.Attachments[c.from:c.to])
		if len(texts) != c.sent || withFolders != (c.sent == 2) {
			t.Errorf("%+v: %d texts are sent, and withFolders is %v", c, len(texts), withFolders)
		}
	}
}
