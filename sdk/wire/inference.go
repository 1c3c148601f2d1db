package wire

// Inference describes where a model call was routed. It is stored as meta.inference in the call's first step.
type Inference struct {
	API     string `json:"api"`
	Model   string `json:"model"`
	Weights string `json:"weights,omitempty"` // digest of the model file, if known
	Backend string `json:"backend"`
	Tier    string `json:"tier"` // edge, local or pool
}

// ModelResponse holds the gateway's measurements of a model's response. The last step of the call stores them in
// meta.inference, next to [Inference].
type ModelResponse struct {
	InputTokens      int64  `json:"input_tokens"` // excluding cached tokens
	CachedTokens     int64  `json:"cached_tokens"`
	OutputTokens     int64  `json:"output_tokens"`
	Cost             *int64 `json:"cost,omitempty"` // in millionths of a US dollar; omitted if the price is unknown
	FirstTokenMillis *int64 `json:"first_token_ms,omitempty"`
	TookMillis       int64  `json:"took_ms"`

	Estimated    bool `json:"estimated,omitempty"`     // the backend's counts were missing or unclear
	Interrupted  bool `json:"interrupted,omitempty"`   // the client, backend, or gateway aborted the response
	Truncated    bool `json:"truncated,omitempty"`     // a token limit truncated the response or prompt
	BadArguments bool `json:"bad_arguments,omitempty"` // the arguments of a tool call are not valid JSON

	Request  SaltedDigest `json:"request,omitzero"`  // omitted if the gateway was killed
	Response SaltedDigest `json:"response,omitzero"` // omitted if the gateway was killed
	Receipt  string       `json:"receipt,omitempty"` // digest of the receipt that a peer signed
}

// SaltedDigest is a salted digest of a text. The machine that created the proof can derive the salt.
type SaltedDigest struct {
	Digest string `json:"digest"` // HMAC-SHA-256 of the text keyed with the salt, 64 hexadecimal digits
	Ref    string `json:"ref"`    // reference for deriving the salt, 32 hexadecimal digits
}

// Audit is an auditor's verdict on a receipt. It is stored as meta.audit in a step.
type Audit struct {
	Receipt    string  `json:"receipt"` // digest
	Provider   string  `json:"provider"`
	Model      string  `json:"model"`
	Weights    string  `json:"weights"`
	Verdict    string  `json:"verdict"` // exact, within tolerance, differs or not auditable
	Difference float64 `json:"difference"`
	Threshold  float64 `json:"threshold"`
	Positions  []int   `json:"positions,omitempty"` // positions of the checked tokens
}
