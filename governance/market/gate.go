package market

// gateGini returns the Gini coefficient that limits purchases of a resource ([Gini.OfCapacity]), including the changes
// that the market transaction s has staged so far. As a side effect, it applies those changes to the market's in-memory
// distributions of units.
func (s *step) gateGini(resource Resource) (Gini, error) {
	if err := s.updateDistributions(); err != nil {
		return Gini{}, err
	}
	return s.m.Inequality(resource).Gate, nil
}

// checkSizeLimits rejects a market transaction that exceeds a limit on the acquirer's licenses or the sum of their
// declared prices, or on the market's licenses or holders. These limits prevent overflows, and bound the writes of a
// settlement.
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

// checkGiniGate applies the market's size limits and its limit on inequality to a transaction that gave units of a
// resource to acquirer. It rejects the transaction for inequality only if the acquirer ends up with more than an equal
// share, and the Gini coefficient both rises and exceeds the limit.
//
// before is the coefficient before the transfer, after collecting the accounts' tax. sellerEmptied reports whether a
// seller was left without any unit of the resource.
func (s *step) checkGiniGate(acquirer *account, resource Resource, before Gini, sellerEmptied bool) error {
	if err := s.checkSizeLimits(acquirer); err != nil {
		return err
	}
	if err := s.updateDistributions(); err != nil {
		return err
	}

	// An owner's first unit always passes, so that no newcomer is locked out.
	units := acquirer.holder.Units[resource]
	if units == 1 {
		return nil
	}

	// An emptied seller still counts, with zero units. Otherwise, buying out other holders would look like greater
	// equality.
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
