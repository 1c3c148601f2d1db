package outbox

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// An erasure covers only the entries before it. So a call that it names must not reach the region with its texts later.

// erasureLag is how old a call can be before the submitter asks for the erasures since. An operator needs longer.
const erasureLag = 2 * time.Second

// FollowErasuresWith sets the function of [Outbox.FollowErasures].
func (o *Outbox) FollowErasuresWith(follow func(context.Context) error) {
	o.followErasures.Store(&follow)
}

// FollowErasures applies the region's erasures to the home. That remembers any error for which [IsOutage] is false.
func (o *Outbox) FollowErasures(ctx context.Context) error {
	if follow := o.followErasures.Load(); follow != nil {
		return (*follow)(ctx)
	}
	return nil
}

// IsOutage reports whether an error only means that the region is unreachable, as it often is for a workstation.
func IsOutage(err error) bool {
	problem, isProblem := errors.AsType[*wire.Problem](err)
	_, isNetworkError := errors.AsType[*url.Error](err)
	return isNetworkError || (isProblem && problem.Temporary())
}

// DeleteRejected deletes the copies in [DirRejected] of the records with some IDs.
func (o *Outbox) DeleteRejected(ids map[string]bool) (err error) {
	for _, path := range o.settings.Glob(DirRejected, "*.json") {
		var item store.Item
		if found, _ := homefile.ReadIfWhole(path, &item); found && ids[item.Record] {
			err = errors.Join(err, durable.RemoveIfExists(path))
		}
	}
	return err
}

// RemoveTexts removes the attachments of a step. If the region would judge the call by them, the step only records it.
func (data *StepData) RemoveTexts() {
	if len(data.Find(data.Input, data.Request)) > 0 {
		data.To, data.Reason = StateSuspended, "a call was erased before it was submitted"
		data.Input, data.Request = nil, nil
	}

	data.Directories, data.Attachments = nil, nil
	data.Meta.Conversation, data.Meta.Key, data.Meta.Output = nil, nil, nil
}

// RemoveTexts removes the attachments of an item's step.
func RemoveTexts(item *store.Item) {
	item.Erased = true
	if len(item.Step.Attachments) == 0 && item.Unreadable == "" {
		return
	}

	var data StepData
	_ = json.Unmarshal(item.Step.Data, &data) // an unreadable step gets a stand-in
	data.Attachments = item.Step.Attachments
	data.RemoveTexts()
	if item.Step = data.Step(); data.To == "" {
		item.Step = standInStep(item)
	}
	item.Unreadable = ""
}

// EraseItems removes the attachments from the items of some calls.
func EraseItems(tx *store.Tx, calls map[string]*store.LogLine) {
	for _, item := range slices.Collect(tx.Items()) {
		if calls[item.Record] != nil && !item.Erased {
			tx.ReadStep(item)
			RemoveTexts(item)
			tx.ReplaceStep(item)
		}
	}
}

// checkErasures applies the region's erasures if a batch has the texts of a late call. It reports whether it has, and
// the batch may be outdated. After an outage, the batch must not be sent. Any other fault does not hold records back.
func (sub *submitter) checkErasures(ctx context.Context, next batch) bool {
	sub.erasuresOutage = nil
	if time.Since(sub.erasuresCheckedAt) < erasureLag {
		return false
	}

	lateBefore := store.FormatTime(time.Now().Add(-erasureLag))
	isLate := func(item *roundItem) bool {
		var data struct{ Meta struct{ At string } }
		return len(item.Step.Attachments) > 0 && json.Unmarshal(item.Step.Data, &data) == nil &&
			data.Meta.At < lateBefore
	}
	hasLate := func(queue *sessionQueue) bool { return slices.ContainsFunc(queue.items, isLate) }
	if !slices.ContainsFunc(next.queues, hasLate) {
		return false
	}
	if err := sub.FollowErasures(ctx); IsOutage(err) {
		sub.erasuresOutage = err
		return false
	}

	sub.erasuresCheckedAt = time.Now()
	return true
}

// withdrawErased forgets a queue's envelopes if one still has the texts of an erased call, unless the region has
// received them. It has all of them or none, because they were sent together.
func (sub *submitter) withdrawErased(ctx context.Context, queue *sessionQueue) error {
	pending := queue.chain.Pending()
	isErased := func(link client.Link[stepID]) bool {
		isItsItem := func(item *roundItem) bool { return item.Seq == link.ID.Seq && item.Erased }
		return slices.ContainsFunc(queue.items, isItsItem) && link.HasAttachments()
	}
	if !slices.ContainsFunc(pending, isErased) {
		return nil
	}

	_, err := sub.region.Receipt(ctx, pending[0].Digest())
	if errors.Is(err, wire.ErrNotFound) {
		queue.chain.Reset(queue.chain.Tip())
		return nil
	}
	return err
}
