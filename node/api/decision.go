package api

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/predict"
	"github.com/bizra/bizra/sdk/wire"
)

// registrationTimeout is how long a question about an unknown agent waits for entries that the region has committed.
const registrationTimeout = time.Second

// decision predicts the outcome of a proof. The question is not stored.
func (s *Server) decision(r *http.Request, _ args) (*reply, error) {
	body, release, err := s.readObject(r, "question", wire.QuestionBytesMax)
	if err != nil {
		return nil, err
	}
	defer release()

	q, err := readQuestion(body)
	if err != nil {
		return nil, err
	}

	return s.work(r.Context(), func(ctx context.Context) (*reply, error) {
		j, err := s.judge(ctx, Stale, &q)
		if err == nil && j.DecidedBy == wire.DecidedByAgent && j.Agent == nil { // the agent may have just been registered
			ctx, cancel := context.WithTimeout(ctx, registrationTimeout)
			defer cancel()
			if newer, err := s.judge(ctx, Linearizable, &q); err == nil {
				j = newer
			}
		}
		return jsonReply(j, err)
	})
}

func (s *Server) judge(ctx context.Context, c Consistency, q *wire.Question) (j *wire.Decision, err error) {
	err = s.withView(ctx, c, func(v view) error {
		doc, err := v.Document()
		if errors.Is(err, fsm.ErrNotFound) {
			return &Unavailable{Reason: "the ledger has no entries yet", Err: err}
		}
		if err != nil {
			return err
		}

		now := predict.AgentStatus{
			Region: v.Region(),
			Known:  true,
			Open:   doc.Constitution.Limits.OpenRegistration,
			Now:    time.Now(),
		}

		now.Agent, err = v.agentRecord(q.AgentID)
		if err != nil && !errors.Is(err, fsm.ErrNotFound) {
			return err
		}

		now.Approved, err = v.Approved(q.AgentID, q.Data, now.Now.UnixMilli())
		if err == nil {
			j, err = predict.New(&doc.Constitution).Predict(*q, now)
		}
		return err
	})
	return j, err
}

// readQuestion parses a question as strictly as an envelope. An error is a *pci.Reject.
func readQuestion(body []byte) (wire.Question, error) {
	var q wire.Question
	v, err := pci.Parse(body, pci.Limits{BytesMax: wire.QuestionBytesMax})
	if err != nil {
		return q, err
	}

	o := pci.ReadObject(v)
	q.AgentID, q.AgentType = o.Text("agent_id", pci.AgentIDBytesMax), o.OptionalText("agent_type", 3)
	q.Action, q.PolicyHash = o.Text("action", questionTextMax), o.OptionalText("policy_hash", questionTextMax)
	q.IhsanScore, q.SNRScore = o.Float("ihsan_score"), o.Float("snr_score")
	data, _ := o.Any("data")
	if data.Kind() != pci.ObjectKind {
		o.Fault("data is required and must be an object: the payload.data of the proof")
	}
	if q.AgentType != "" && q.AgentType != pci.AgentPAT && q.AgentType != pci.AgentSAT {
		o.Fault("agent_type must be PAT or SAT")
	}
	if !(q.IhsanScore >= 0 && q.IhsanScore <= 1 && q.SNRScore >= 0 && q.SNRScore <= 1) {
		o.Fault("ihsan_score and snr_score must be from 0 to 1")
	}
	if err := o.Done(); err != nil {
		return q, err
	}

	q.Data = json.RawMessage(data.AppendCanonical(nil))
	if len(q.Data) > pci.EnvelopeBytesMax {
		return q, pci.Rejectf(pci.RejectSchema, "data has %d bytes in canonical form: an envelope has at most %d",
			len(q.Data), pci.EnvelopeBytesMax)
	}
	return q, nil
}

const questionTextMax = 128 // bytes of an action or a policy hash
