package market

// gini returns the gate's coefficient of a resource with the step's changes so far.
func (s *step) gini(resource Resource) (Gini, error) {
	if err := s.updateValues(); err != nil {
		return Gini{}, err
	}
	return s.m.Inequality(resource).Gate, nil
}

// checkLimits refuses a step after which an account or the market is too large.
func (s *step) checkLimits(gainer *account) error {
	holders, _ := s.totals()
	switch {
	case gainer.holder.Value > ValueMax:
		return refuse(ReasonValueMax)
	case len(gainer.licenses) > LicensesMax:
		return refuse(ReasonLicensesMax)
	case s.head.Licenses > LicensesTotalMax:
		return refuse(ReasonLicensesTotalMax)
	case holders > HoldersMax:
		return refuse(ReasonHoldersMax)
	}
	return nil
}

// admit is the gate for a step that gave units of a resource to an account. before is the coefficient before the step,
// after its accounts were settled. emptied reports whether a seller has no unit of the resource left.
func (s *step) admit(gainer *account, resource Resource, before Gini, emptied bool) error {
	if err := s.checkLimits(gainer); err != nil {
		return err
	}
	if err := s.updateValues(); err != nil {
		return err
	}

	// A first unit always passes, so that nobody is locked out.
	units := gainer.holder.Units[resource]
	if units == 1 {
		return nil
	}

	// An emptied seller still counts. Otherwise buying others out would look like more equality.
	held := s.m.values[resource].gini
	if emptied {
		held = held.withZero()
	}

	after := held.OfCapacity(s.m.rules.Capacity[resource])
	if after.aboveMean(units) && after.Exceeds(GiniLimitPercent) && after.Compare(before) > 0 {
		return beyond(ReasonGini, after.Millionths(), GiniLimitPercent*10_000)
	}
	return nil
}
