package market

// gateGini returns the gate's coefficient of a resource with the step's changes so far.
func (s *step) gateGini(resource Resource) (Gini, error) {
	if err := s.updateDistributions(); err != nil {
		return Gini{}, err
	}
	return s.m.Inequality(resource).Gate, nil
}

// checkSizeLimits refuses a step after which an account or the market is too large.
func (s *step) checkSizeLimits(acquirer *account) error {
	holders, _ := s.holderTotals()
	switch {
	case acquirer.holder.Value > ValueMax:
		return rejection(ReasonValueMax)
	case len(acquirer.licenses) > LicensesMax:
		return rejection(ReasonLicensesMax)
	case s.head.Licenses > LicensesTotalMax:
		return rejection(ReasonLicensesTotalMax)
	case holders > HoldersMax:
		return rejection(ReasonHoldersMax)
	}
	return nil
}

// checkGate is the gate for a step that gave units of a resource to an account. before is the coefficient before the
// step, after its accounts were settled. emptied reports whether a seller has no unit of the resource left.
func (s *step) checkGate(acquirer *account, resource Resource, before Gini, sellerEmptied bool) error {
	if err := s.checkSizeLimits(acquirer); err != nil {
		return err
	}
	if err := s.updateDistributions(); err != nil {
		return err
	}

	// A first unit always passes, so that nobody is locked out.
	units := acquirer.holder.Units[resource]
	if units == 1 {
		return nil
	}

	// An emptied seller still counts. Otherwise buying others out would look like more equality.
	held := s.m.distributions[resource].gini
	if sellerEmptied {
		held = held.withEmptyHolder()
	}

	after := held.OfCapacity(s.m.rules.Capacity[resource])
	if after.isAboveMean(units) && after.Exceeds(GiniLimitPercent) && after.Compare(before) > 0 {
		return limitRejection(ReasonGini, after.Millionths(), GiniLimitPercent*10_000)
	}
	return nil
}
