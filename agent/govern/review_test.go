package govern_test

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestModelCall_IsDeniedIfItCannotBeRecorded(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	for _, m := range []*modelcall.Request{
		governtest.PromptTo("cloud", ""),
		{Session: "s", Tier: models.Edge, Model: strings.Repeat("m", redact.IDBytesMax+1)},
		{Session: "s", Tier: models.Edge, Model: "\xff"},
	} {
		ticket, d := h.Meter.Before(t.Context(), m)
		if ticket != nil {
			t.Errorf("the model %.20q of the tier %s gets a ticket, want none", m.Model, m.Tier)
		}
		if d.Verdict != effect.Deny {
			t.Errorf("the model %.20q of the tier %s: %+v, want a denial", m.Model, m.Tier, d)
		}
	}

	governtest.FillOutbox(t, h, outbox.ItemsMax)
	ticket, d := h.Meter.Before(t.Context(), governtest.PromptTo(models.Edge, ""))
	check.Equal(t, ticket, nil)
	wantText(t, d.Message(), outbox.ErrFull.Error())
}

func TestModelCall_OfPausedAgentLeavesRoomInOutbox(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	governtest.FillOutbox(t, h, outbox.ItemsMax/2)
	governtest.SetPause(t, h, store.Pause{Agent: h.AgentID("a"), Problem: "not registered"})
	ticket, d := h.Meter.Before(t.Context(), governtest.PromptTo(models.Edge, ""))
	check.Equal(t, ticket, nil)
	wantText(t, d.Message(), "not registered")
	governtest.MustAllowModelCall(t, h, governtest.BoundedModelRequest("s", 1, 1))
}

func TestModelCall_ConditionReadsModelName(t *testing.T) {
	h := governtest.NewOfflineHomeWithRules(t, `
  - {name: models, deny: {tool: model}, when: 'args.model == "large"'}`)

	for word, want := range map[string]effect.Verdict{"small": effect.Allow, "large": effect.Deny} {
		request := governtest.ModelRequest("1")
		request.Model = word
		_, model := h.Meter.Before(t.Context(), request)
		if model.Verdict != want {
			t.Errorf("%s: the model gets %+v, want %s", word, model, want)
		}
	}
}

// BenchmarkBeforeModel measures the governor's part of the time to the first token, for a request of 50 KB.
func BenchmarkBeforeModel(b *testing.B) {
	source, err := os.ReadFile("before.go")
	check.NoError(b, err)
	for _, tier := range []string{models.Edge, models.Pool} {
		b.Run(tier, func(b *testing.B) {
			h, m := governtest.NewOfflineHome(b), governtest.PromptTo(tier, strings.Repeat(string(source), 5)[:50_000])
			for b.Loop() {
				ticket := governtest.MustAllowModelCall(b, h, m)
				b.StopTimer()
				governtest.UpdateStore(b, h, func(tx *store.Tx) { tx.DeletePending(record.ModelKey, ticket.ID) })
				b.StartTimer()
			}
		})
	}
}

func TestReview_FailDeniesAndLogsFault(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	review, err := h.Review(t.Context(), governtest.ListCall(t))
	check.NoError(t, err)
	review.NewAttempt(review.Evaluate(), func(*store.LogLine) {})

	got := review.Fail(t.Context(), io.ErrClosedPipe)
	lines := governtest.LogLines(t, h)
	check.Equal(t, got.Verdict, effect.Deny)
	if len(lines) != 1 {
		t.Fatalf("the log has %s, want one denial", homefile.Marshal(lines))
	}
	check.Equal(t, lines[0].Decision, effect.Deny)
	check.Equal(t, lines[0].Error, io.ErrClosedPipe.Error())
}

func TestReview_AdmitRecordsDenialOfAgentThatIsNotAdmitted(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	admit := func() error {
		review, err := h.Review(t.Context(), governtest.ListCall(t))
		check.NoError(t, err)
		review.NewAttempt(review.Evaluate(), func(*store.LogLine) {})
		return review.CheckAdmitted(t.Context())
	}
	check.NoError(t, admit())

	governtest.SetPause(t, h, store.Pause{Agent: h.AgentID(governtest.Bot), Problem: "revoked", Denies: true})
	if admit() == nil {
		t.Error("a revoked agent is admitted, want an error")
	}
	governtest.WantRecords(t, h, 1, ":deny:")
}
