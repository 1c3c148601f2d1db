package market

import "fmt"

// Settlement is the result of an epoch. Amounts are in micro-credits.
type Settlement struct {
	Epochs  int64 // number of epochs settled
	Tax     int64 // tax collected in this settlement
	PaidOut int64 // total paid to all holders
	Each    int64 // amount paid to each holder
	Lapsed  int64 // licenses that were not reassessed in time
	Revoked int64 // licenses whose tax could not be paid
	Gini    Gini  // highest of any resource, after the settlement
}

// IsEpochDue reports whether an epoch, one hour of log time, has ended since the last settlement.
func (m *Market) IsEpochDue(nowMillis int64) bool { return m.epochsElapsed(nowMillis) > m.head.Epoch }

// epochsElapsed returns the number of epochs that have ended between the market's start and nowMillis.
func (m *Market) epochsElapsed(nowMillis int64) int64 {
	return (nowMillis - m.head.StartMillis) / EpochMillis
}

// SettleEpoch performs the market's hourly settlement for all epochs (hours) that have ended, in O(n log n) time for n
// holders:
//
//  1. It collects the tax and removes licenses that have lapsed or whose tax cannot be paid.
//  2. It distributes the tax collected since the last epoch equally. Any remainder carries over.
//
// SettleEpoch returns [ErrEpoch] if no epoch is due. It can also return [ErrTime], [ErrRecords], or a store error.
func (m *Market) SettleEpoch(nowMillis int64) (Settlement, error) {
	st, err := m.beginStep(nowMillis)
	if err != nil {
		return Settlement{}, err
	}
	if !m.IsEpochDue(nowMillis) {
		return Settlement{}, ErrEpoch
	}
	if err := st.loadAllAccounts(); err != nil {
		return Settlement{}, m.markBroken(err)
	}

	result := Settlement{Epochs: m.epochsElapsed(nowMillis) - m.head.Epoch}
	st.head.Epoch = m.epochsElapsed(nowMillis)
	for _, a := range st.accounts {
		st.settleAccount(a)
	}

	st.distributePot(&result)
	result.Tax = st.result.Tax
	result.Lapsed = int64(len(st.result.Lapsed))
	result.Revoked = int64(len(st.result.Revoked))
	if !st.conservesCredits() {
		return Settlement{}, m.markBroken(fmt.Errorf("%w: an epoch would create or destroy credits", ErrRecords))
	}
	if err := st.commit(); err != nil {
		return Settlement{}, err
	}

	result.Gini = m.HighestGini()
	return result, nil
}

// distributePot divides the pot, the tax collected but not yet paid out, equally among the license holders, and records
// the payout in result. The remainder stays in the pot.
func (s *step) distributePot(result *Settlement) {
	holders, _ := s.holderTotals()
	if holders <= 0 {
		return
	}

	result.Each = s.head.Pot / holders
	result.PaidOut = result.Each * holders
	s.head.Pot -= result.PaidOut
	for _, a := range s.accounts {
		if len(a.licenses) > 0 {
			a.holder.Balance += result.Each
		}
	}
}
