package economy

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/bizra/bizra/governance/market"
)

// Report contains the results of a run. Amounts are in credits.
type Report struct {
	Seed     uint64
	Attack   Attack
	Owners   int   // honest at first
	Capacity int64 // units
	Hours    []Hour

	Gini      float64 // highest after an epoch
	Largest   float64 // highest share of the capacity that one owner held after an epoch
	Served    float64 // units that honest owners held, relative to what they wanted
	Welfare   float64 // value of the units to those who used them, relative to the best possible distribution
	FirstCome float64 // the same if units were free and went to whoever asks first
	Sales     int
	Refused   int
	Dodged    int // sales that a seller escaped

	Attackers        int     // names
	AttackerUnits    float64 // average share of all units
	AttackerDeclared float64 // average share of the declared value
	AttackerPurse    float64 // credits at the start
	AttackerNet      float64 // gain since then; negative if the attack cost money
	AttackerNetHour  float64 // the same per hour and name
	HonestNetHour    float64 // of other owners, per hour and owner
	AttackerUnitHour float64 // cost of a unit for an hour; 0 without units
	HonestUnitHour   float64
	Broken           int // hours after which credits were not conserved
}

// Hour describes the market at the end of an hour, after its epoch.
type Hour struct {
	Hour      int
	Load      float64 // factor of the demand
	Gini      float64
	Holders   int64
	Mean      float64 // declared value per holder
	UnitPrice float64 // median declared price of a unit
	Treasury  float64
	Tax       float64 // paid out in equal parts
	Licensed  float64
	Served    float64
	Welfare   float64
	FirstCome float64
	Sales     int
	Refused   int
	Attackers float64 // share of all units
	Declared  float64
}

func credits(micro int64) float64 { return float64(micro) / market.Credit }

// totals sums up all owners.
type totals struct {
	sum                       int64 // balances
	units, declared           int64
	largest                   int64 // units of one owner
	attackersUnits            int64
	attackersDeclared         int64
	wanted, got               int64 // units, by honest owners
	worth                     float64
	wishes                    []wish // of each owner, in random order
	perUnit                   []price
	attackersBalance, balance int64
}

type wish struct {
	value float64
	units int64
}

type price struct {
	perUnit float64
	units   int64
}

func (w *world) totals() (*totals, error) {
	s := &totals{}
	for _, o := range w.owners {
		h, licenses, units, err := w.licensesOf(o)
		if err != nil {
			return nil, err
		}

		s.sum += h.Balance
		s.units += units
		s.largest = max(s.largest, units)
		s.declared += h.Value
		o.unitHours += units
		for i := range licenses {
			s.perUnit = append(s.perUnit, price{
				float64(licenses[i].Price) / float64(licenses[i].Quantity), licenses[i].Quantity,
			})
		}

		if o.attacks {
			s.attackersUnits += units
			s.attackersDeclared += h.Value
			s.attackersBalance += h.Balance
		} else {
			s.balance += h.Balance
			s.wanted += o.wants
			s.got += min(units, o.wants)
		}

		s.worth += o.value * float64(min(units, o.wants))
		s.wishes = append(s.wishes, wish{o.value, o.wants})
	}

	return s, nil
}

// ideal returns the value of the units if they go to those who value them most.
func (s *totals) ideal(capacity int64) float64 {
	best := slices.Clone(s.wishes)
	slices.SortFunc(best, func(a, b wish) int { return -cmp.Compare(a.value, b.value) })
	return worth(best, capacity)
}

// worth returns the value of the units if each owner in turn gets what it wants, until none are left.
func worth(turns []wish, capacity int64) float64 {
	sum := 0.0
	for _, b := range turns {
		take := min(b.units, capacity)
		sum += b.value * float64(take)
		capacity -= take
	}
	return sum
}

// median returns the median price of a unit.
func (s *totals) median() float64 {
	slices.SortFunc(s.perUnit, func(a, b price) int { return cmp.Compare(a.perUnit, b.perUnit) })
	seen := int64(0)
	for _, p := range s.perUnit {
		if seen += p.units; 2*seen >= s.units {
			return p.perUnit / market.Credit
		}
	}
	return 0
}

func share[T int64 | float64](part, whole T) float64 {
	if whole == 0 {
		return 0
	}
	return float64(part) / float64(whole)
}

// measure records the results of an hour.
func (w *world) measure(load float64, settled *market.Settlement) error {
	s, err := w.totals()
	if err != nil {
		return err
	}

	head := w.market.Head()
	refused := 0
	for _, n := range w.counts.refused {
		refused += n
	}

	h := Hour{
		Hour:      w.hour + 1,
		Load:      load,
		Gini:      settled.Gini.Float64(),
		Holders:   head.Holders,
		Mean:      credits(head.Declared / max(head.Holders, 1)),
		UnitPrice: s.median(),
		Treasury:  credits(head.Treasury),
		Tax:       credits(settled.PaidOut),
		Licensed:  share(s.units, w.report.Capacity),
		Served:    share(s.got, s.wanted),
		Welfare:   share(s.worth, s.ideal(w.report.Capacity)),
		FirstCome: share(worth(s.wishes, w.report.Capacity), s.ideal(w.report.Capacity)),
		Sales:     w.counts.sales,
		Refused:   refused,
		Attackers: share(s.attackersUnits, s.units),
		Declared:  share(s.attackersDeclared, s.declared),
	}

	r := w.report
	r.Hours = append(r.Hours, h)
	r.Gini = max(r.Gini, h.Gini)
	r.Largest = max(r.Largest, share(s.largest, r.Capacity))
	r.Sales += h.Sales
	r.Refused += refused
	r.Dodged += w.counts.dodged
	if s.sum+head.Treasury+head.Pot != head.Supply {
		r.Broken++
	}
	return nil
}

// summarize computes the results of the whole run.
func (w *world) summarize() error {
	if err := w.market.Audit(); err != nil {
		return fmt.Errorf("economy: %w", err)
	}

	r := w.report
	n := float64(len(r.Hours))
	for _, h := range r.Hours {
		r.Served += h.Served / n
		r.Welfare += h.Welfare / n
		r.FirstCome += h.FirstCome / n
		r.AttackerUnits += h.Attackers / n
		r.AttackerDeclared += h.Declared / n
	}

	var gang, honest group
	for _, o := range w.owners {
		h, err := w.holder(o)
		if err != nil {
			return err
		}

		g := &honest
		if o.attacks {
			g = &gang
		}

		g.names++
		g.purse += o.given
		g.net += h.Balance - o.given - o.bought
		g.unitHours += o.unitHours
	}

	r.Attackers, r.AttackerPurse, r.AttackerNet = gang.names, credits(gang.purse), credits(gang.net)
	r.AttackerNetHour, r.HonestNetHour = gang.perHour(n), honest.perHour(n)
	r.AttackerUnitHour, r.HonestUnitHour = gang.perUnitHour(), honest.perUnitHour()
	return nil
}

// group sums up the honest owners or the attackers.
type group struct {
	names      int
	purse, net int64 // micro-credits
	unitHours  int64
}

func (g *group) perHour(hours float64) float64 {
	if g.names == 0 {
		return 0
	}
	return credits(g.net) / hours / float64(g.names)
}

func (g *group) perUnitHour() float64 {
	if g.unitHours == 0 {
		return 0
	}
	return -credits(g.net) / float64(g.unitHours)
}
