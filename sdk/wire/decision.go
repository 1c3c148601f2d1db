package wire

import (
	"encoding/json"

	"github.com/bizra/bizra/fsm/fate"
)

// The values of [Judgment.DecidedBy].
const (
	DecidedByAgent  = "agent"       // the agent is unknown or revoked
	DecidedByIhsan  = "ihsan_score" // the claim is below the constitution's minimum
	DecidedBySNR    = "snr_score"   // the claim is below the minimum, or higher than the agent's record allows
	DecidedByPolicy = "policy_hash" // another constitution is in force
	DecidedByRule   = "rule"        // a rule of the constitution matched, or the effects are missing
	DecidedByFate   = "fate"        // the composite of the four scores is too low
	DecidedByNone   = "none"
)

// QuestionBytesMax is the largest body of a question.
const QuestionBytesMax = ProofBytesMax

// Question describes a proof to judge. The region does not record it.
type Question struct {
	AgentID    string          `json:"agent_id" jsonschema:"maxLength=256"`
	AgentType  string          `json:"agent_type,omitempty" jsonschema:"enum=PAT,enum=SAT"` // for an agent that is not registered; default: PAT
	Action     string          `json:"action" jsonschema:"maxLength=128"`
	Data       json.RawMessage `json:"data"` // payload.data, an object
	IhsanScore float64         `json:"ihsan_score" jsonschema:"minimum=0,maximum=1"`
	SNRScore   float64         `json:"snr_score" jsonschema:"minimum=0,maximum=1"`
	PolicyHash string          `json:"policy_hash,omitempty" jsonschema:"maxLength=128"` // policy_hash of the proof; default: the one in force
}

// Decision says whether a proof would pass on the node that was asked. It is no promise: time, replay, the session's
// state and the budget are only checked when a proof is applied.
type Decision struct {
	Passed     bool                `json:"passed"`
	DecidedBy  string              `json:"decided_by"`        // first gate that would refuse the proof, or [DecidedByNone]
	Ruling     *RuleDecision       `json:"ruling,omitempty"`  // rule that matched, for a transition to computing
	Message    string              `json:"message"`           // one sentence for people
	ToPass     []string            `json:"to_pass,omitempty"` // what to change, for people
	Region     string              `json:"region,omitempty"`
	PolicyHash string              `json:"policy_hash"`    // in force
	Fate       *fate.ScoreDecision `json:"fate,omitempty"` // for a transition
	// Agent is the region's record of the agent. It is nil if the agent is not registered.
	Agent *AgentRecord `json:"agent,omitempty"`
}
