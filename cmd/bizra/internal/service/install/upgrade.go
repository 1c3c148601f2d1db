package install

import (
	"context"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/operate"
)

// upgradeConstitution adopts today's default constitution in this machine's region, if that still has the one of 0.1.0
// and the approver can sign. Otherwise the guard adds the new rule by itself; see [settings.Policy.Floor].
func (u *upRun) upgradeConstitution(ctx context.Context) error {
	if u.Dir.Has(settings.FileTeam) || !u.Terminal || !u.home.IsProtected() {
		return nil
	}

	active, _, err := operate.ActiveDocument(ctx, u.client)
	if err != nil || !constitution.IsFirstDefault(active.PolicyHash()) {
		return err
	}

	// The signature would also give up the user's own rules, which a recreated region lacks.
	if _, err := u.home.Refresh(ctx); err != nil || u.home.LacksSignedRules() {
		return err
	}

	u.User.Note("The default rules now require approval for tools that nobody has declared. " +
		"Your signature adds that rule to your ledger.")
	operator := &operate.Operator{Client: u.client}
	if operator.Key, err = u.operatorKey(); err != nil {
		u.User.Note("The rule applies without it, and `bizra constitution upgrade` adds it later: %v.", err)
		return nil
	}

	upgraded, err := active.Constitution.WithUndeclaredRule()
	if err != nil {
		return err
	}
	next, err := operate.WithConstitution(active, upgraded)
	if err != nil {
		return err
	}
	if _, err := operator.Propose(ctx, active, next); err != nil {
		return err
	}

	rules, err := u.home.Refresh(ctx)
	if err != nil || rules.Hash != upgraded.PolicyHash() {
		return err
	}
	return u.home.SignLayer(operator.Key, rules, effect.FederationLayer)
}
