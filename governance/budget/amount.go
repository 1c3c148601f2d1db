package budget

// AmountMax is the most that a part of an [Amount] can be. Every reader of JSON keeps such a number exactly.
const AmountMax = 1<<53 - 1

// Dollar is the cost of one US dollar.
const Dollar = 1_000_000

// Amount is what model calls have used, or may use.
type Amount struct {
	Tokens int64 `json:"tokens"`
	Cost   int64 `json:"cost"` // in millionths of a US dollar
}

// Plus returns the sum of two amounts whose parts are from 0 to [AmountMax]. A part that would be more is AmountMax.
func (a Amount) Plus(b Amount) Amount {
	return Amount{min(a.Tokens+b.Tokens, AmountMax), min(a.Cost+b.Cost, AmountMax)}
}

// Limits says how much model calls may use. A part that is 0 has no limit.
type Limits struct {
	Session Amount `json:"session"` // of one session; 0 is no limit
	Day     Amount `json:"day"`     // of all agents of an owner in one day of UTC; 0 is no limit
}
