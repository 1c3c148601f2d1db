package operate

import (
	"context"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// ReadLicenses returns all licenses, oldest first.
func ReadLicenses(ctx context.Context, region *client.Client) ([]wire.License, error) {
	all := []wire.License{}
	for from := new(int64); from != nil; {
		page, err := region.Licenses(ctx, *from, wire.PageItemsMax)
		if err != nil {
			return nil, err
		}
		all = append(all, page.Licenses...)
		from = page.Next
	}
	return all, nil
}

// UnpaidLicenses returns the numbers of the licenses whose owners cannot pay their tax. all is from [ReadLicenses].
func UnpaidLicenses(ctx context.Context, region *client.Client, all []wire.License, nowMillis int64) ([]int64, error) {
	holders := &wire.Holders{}
	for more := true; more; more = holders.Next != "" {
		page, err := region.Holders(ctx, holders.Next, wire.PageItemsMax)
		if err != nil {
			return nil, err
		}
		holders.Holders, holders.Next = append(holders.Holders, page.Holders...), page.Next
	}
	return ToListing(holders, all).Unpaid(nowMillis), nil
}

// ToListing returns a listing of owners and licenses, without the market's rules.
func ToListing(holders *wire.Holders, licenses []wire.License) *market.Listing {
	listing := &market.Listing{}
	for i := range holders.Holders {
		listing.Holders = append(listing.Holders, ToHolder(&holders.Holders[i]))
	}

	for _, l := range licenses {
		resource, _ := market.ParseResource(l.Resource)
		listing.Licenses = append(listing.Licenses, market.License{
			Number:         l.Number,
			Owner:          l.Owner,
			Resource:       resource,
			Quantity:       l.Quantity,
			Price:          l.Price,
			DeclaredMillis: int64(l.Declared),
		})
	}
	return listing
}

// ToHolder returns the parts of an owner's record that do not follow from its licenses.
func ToHolder(h *wire.Holder) market.Holder {
	record := market.Holder{Owner: h.Owner, Balance: h.Balance, TaxedMillis: int64(h.Taxed)}
	for _, held := range h.Holdings {
		resource, _ := market.ParseResource(held.Resource)
		record.Recalled[resource] = held.Recalled
	}
	return record
}
