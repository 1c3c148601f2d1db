package wire

import "github.com/bizra/bizra/protocol/outcome"

// ModelResponsesMax is the number of responses that [Models] covers.
const ModelResponsesMax = 10_000

// Models summarizes the latest 10,000 model responses in a region's ledger. All values are as reported by gateways and
// auditors.
type Models struct {
	Used   []ModelUse   `json:"used"`   // top 100 by number of responses
	Audits []ModelAudit `json:"audits"` // the latest 20
}

// ModelUse summarizes the responses from one model on one backend.
type ModelUse struct {
	Tier    string `json:"tier"`
	Backend string `json:"backend"`
	Model   string `json:"model"`
	Weights string `json:"weights,omitempty"` // digest, if it is known
	Latest  int64  `json:"latest"`            // index of the latest response's entry

	Responses int64 `json:"responses"`
	Failed    int64 `json:"failed"`   // missing or interrupted responses
	Unpriced  int64 `json:"unpriced"` // responses with no known price
	Tokens    int64 `json:"tokens"`
	Cost      int64 `json:"cost"` // in millionths of a US dollar

	// Latencies of successful responses; nil if there are none.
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
