package budget

import "github.com/bizra/bizra/internal/enum"

// Tier is the size of a session's budget. A greater tier allows more calls.
type Tier uint8

// The tiers.
const (
	Nano Tier = iota
	Micro
	Meso
	Macro
	Mega

	// DefaultTier applies to a session whose first proof names none.
	DefaultTier = Macro
)

// TierNames lists the tiers, for error messages.
const TierNames = "nano, micro, meso, macro or mega"

//nolint:gochecknoglobals // constant
var tiers = enum.Names[Tier]{Kind: "tier", List: []string{
	Nano: "nano", Micro: "micro", Meso: "meso", Macro: "macro", Mega: "mega",
}}

// Calls returns how many tool calls a session of this tier may make. The first four are the running products of the
// blueprint's 7-3-6-9. An unknown tier allows none.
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

// ParseTier returns the tier with a name, or false.
func ParseTier(name string) (Tier, bool) { return tiers.Parse(name) }

func (t Tier) String() string { return tiers.String(t) }

// MarshalText implements encoding.TextMarshaler.
func (t Tier) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *Tier) UnmarshalText(name []byte) error { return tiers.Read(name, t) }
