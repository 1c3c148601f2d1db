package budget

// AmountMax is the maximum value of a field of [Amount]. It is the largest integer that all JSON decoders represent
// exactly.
const AmountMax = 1<<53 - 1

// Dollar is one US dollar in the units of [Amount.Cost].
const Dollar = 1_000_000

// Amount is a quantity of model usage, in tokens and cost.
type Amount struct {
	Tokens int64 `json:"tokens"`
	Cost   int64 `json:"cost"` // in millionths of a US dollar
}

// Plus returns the sum of a and b, whose fields must be in the range 0 to [AmountMax]. Each field of the result
// saturates at AmountMax.
func (a Amount) Plus(b Amount) Amount {
	return Amount{min(a.Tokens+b.Tokens, AmountMax), min(a.Cost+b.Cost, AmountMax)}
}

// Limits caps model usage. A zero field means no limit.
type Limits struct {
	Session Amount `json:"session"` // per session; 0 means no limit
	Day     Amount `json:"day"`     // per UTC day, across all of an owner's agents; 0 means no limit
}
