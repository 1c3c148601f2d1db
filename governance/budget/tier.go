package budget

import "github.com/bizra/bizra/internal/enum"

// Tier is the size of a session's budget. Higher tiers allow more calls.
type Tier uint8

// Budget tiers, from smallest to largest.
const (
	Nano Tier = iota
	Micro
	Meso
	Macro
	Mega

	// DefaultTier is used when a session's first proof does not specify a tier.
	DefaultTier = Macro
)

// TierNames lists the tiers, for error messages.
const TierNames = "nano, micro, meso, macro or mega"

//nolint:gochecknoglobals // constant
var tiers = enum.Names[Tier]{Kind: "tier", List: []string{
	Nano: "nano", Micro: "micro", Meso: "meso", Macro: "macro", Mega: "mega",
}}

// Calls returns the number of tool calls allowed in a session of budget tier t, or 0 if t is unknown. The first four
// limits are the cumulative products of 7, 3, 6 and 9, which come from the project's original specification
// (docs/blueprint.md).
func (t Tier) Calls() int64 {
	switch t {
	case Nano:
		return 7
	case Micro:
		return 7 * 3
	case Meso:
		return 7 * 3 * 6
	case Macro:
		return 7 * 3 * 6 * 9
	case Mega:
		return 100_000
	default:
		return 0
	}
}

// ParseTier returns the tier with the given name and reports whether it exists.
func ParseTier(name string) (Tier, bool) { return tiers.Parse(name) }

func (t Tier) String() string { return tiers.String(t) }

// MarshalText implements encoding.TextMarshaler.
func (t Tier) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *Tier) UnmarshalText(name []byte) error { return tiers.Read(name, t) }
