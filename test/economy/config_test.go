package economy

import "time"

// Attack is a strategy against the market.
type Attack string

// The attacks.
const (
	Calm    Attack = "none"    // nobody attacks
	Hoard   Attack = "hoard"   // one owner buys whatever it can and declares the highest prices that are allowed
	Split   Attack = "split"   // one owner uses many names, each with a minimal license, to get the payout many times
	Time    Attack = "time"    // three in five holders raise their prices just before each epoch and lower them afterward
	Dodge   Attack = "dodge"   // holders declare low prices, and raise them when they notice a buyer
	Foresee Attack = "foresee" // the same, but they notice it so early that the raised price binds
	Collude Attack = "collude" // a hoarder splits its money among many names, so that none exceeds the mean
)

// Config describes a run.
type Config struct {
	Seed   uint64
	Owners int           // honest ones; default: 1,000
	For    time.Duration // log time in whole hours; default: three days
	Attack Attack        // default: [Calm]
	// Purse is the attacker's money relative to that of all honest owners. Default: 0.25.
	Purse float64
	// Names is the number of names that [Split] and [Collude] use, relative to the honest owners. Default: 0.2.
	Names float64
	// Scarcity is the mean demand divided by the capacity. Default: 1.25.
	Scarcity float64
	// Surge multiplies the demand for six hours in the middle of the run. Default: 3.
	Surge float64
	// KeepLots makes honest owners keep licenses that are much too large for them. Otherwise they release them and buy
	// smaller ones.
	KeepLots bool
}

func (c Config) withDefaults() Config {
	if c.Owners == 0 {
		c.Owners = 1000
	}
	if c.For == 0 {
		c.For = 72 * time.Hour
	}
	if c.Attack == "" {
		c.Attack = Calm
	}

	for into, otherwise := range map[*float64]float64{&c.Purse: 0.25, &c.Names: 0.2, &c.Scarcity: 1.25, &c.Surge: 3} {
		if *into == 0 {
			*into = otherwise
		}
	}

	return c
}

func (c *Config) hours() int { return int(c.For / time.Hour) }
