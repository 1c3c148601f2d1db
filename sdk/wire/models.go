package wire

import "github.com/bizra/bizra/protocol/outcome"

// ModelResponsesMax is the number of responses that [Models] covers.
const ModelResponsesMax = 10_000

// Models sums up the latest 10,000 model responses in a region's ledger. All of it rests on what gateways and
// auditors claim.
type Models struct {
	Used   []ModelUse   `json:"used"`   // the 100 with the most responses
	Audits []ModelAudit `json:"audits"` // the latest 20
}

// ModelUse sums up the responses of one model at one backend.
type ModelUse struct {
	Tier    string `json:"tier"`
	Backend string `json:"backend"`
	Model   string `json:"model"`
	Weights string `json:"weights,omitempty"` // digest, if it is known
	Latest  int64  `json:"newest"`            // index of the latest response's entry

	Responses int64 `json:"answers"`
	Failed    int64 `json:"failed"`   // those that are missing or were interrupted
	Unpriced  int64 `json:"unpriced"` // those without a known price
	Tokens    int64 `json:"tokens"`
	Cost      int64 `json:"cost"` // in millionths of a US dollar

	// Times of the responses that did not fail; nil if there is none.
	FirstTokenP50Millis *int64 `json:"first_token_p50_ms,omitempty"`
	FirstTokenP95Millis *int64 `json:"first_token_p95_ms,omitempty"`
	TookP50Millis       *int64 `json:"took_p50_ms,omitempty"`
}

// ModelAudit is an auditor's verdict on a receipt.
type ModelAudit struct {
	Entry      int64        `json:"entry"`
	Time       outcome.Time `json:"time"`
	Auditor    string       `json:"auditor"` // the agent that signed the verdict
	Provider   string       `json:"provider"`
	Model      string       `json:"model"`
	Verdict    string       `json:"verdict"` // exact, within tolerance, differs or not auditable
	Difference float64      `json:"difference"`
	Threshold  float64      `json:"threshold"`
}
