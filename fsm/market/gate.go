package market

// gini returns the coefficient with the step's changes so far.
func (s *step) gini() (Gini, error) {
	if err := s.updateValues(); err != nil {
		return Gini{}, err
	}
	return s.m.values.gini, nil
}

// baseline is the situation before a step, after its accounts were settled.
type baseline struct {
	gini     Gini
	newcomer bool // the gainer held no license
}

func (s *step) baseline(gainer *account) (baseline, error) {
	g, err := s.gini()
	return baseline{gini: g, newcomer: len(gainer.licenses) == 0}, err
}

// admit is the gate. It checks what the gainer of a step has declared. emptied reports whether the seller has no
// license left.
//
// Such a seller still counts as a holder with value 0; otherwise buying others out would look like more equality. The
// exception is the mean for newcomers: a newcomer takes the seller's place, and could otherwise never enter a market
// with one holder.
func (s *step) admit(gainer *account, before baseline, emptied bool) error {
	value := gainer.holder.Value
	switch {
	case value > ValueMax:
		return refuse(ReasonValueMax)
	case len(gainer.licenses) > LicensesMax:
		return refuse(ReasonLicensesMax)
	}

	after, err := s.gini()
	if err != nil {
		return err
	}

	// counted includes an emptied seller, with value 0. mean is the distribution whose mean the gainer is compared
	// with.
	counted := after
	if emptied {
		counted = after.withZero()
	}

	mean := counted
	if before.newcomer {
		mean = after
	}

	switch {
	case after.holders > HoldersMax:
		return refuse(ReasonHoldersMax)
	case after.belowFloor(value):
		return beyond(ReasonFloor, value, after.floorFor(value))
	case counted.Compare(before.gini) > 0 && counted.Exceeds(GiniLimitPercent) && mean.aboveMean(value):
		// The step raises inequality, ends above the limit, and favors a holder above the mean.
		return beyond(ReasonGini, counted.Millionths(), GiniLimitPercent*10_000)
	}

	return nil
}
