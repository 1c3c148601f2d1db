package computemarket

import (
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
)

// Read parses payload.data of a market action. Package market checks its values.
func Read(name string, data *pci.Object) market.Action {
	switch name {
	case action.MarketIssue:
		return market.Issue{
			Resource: readResource(data, "resource"),
			Quantity: data.Int("quantity"),
			Price:    data.Int("price_micro"),
		}
	case action.MarketReassess:
		return market.Reassess{License: readLicense(data), Price: data.Int("price_micro")}
	case action.MarketBuy:
		return readBuy(data)
	case action.MarketRelease:
		return market.Release{License: readLicense(data)}
	default: // market.pay
		to := data.Text("to", entry.AgentIDBytesMax)
		if err := entry.CheckAgentID(to); err != nil { // owner names have the form of agent IDs
			data.Failf("data.to: %v", err)
		}
		pay := market.Pay{To: to, Amount: data.Int("amount_micro")}

		// data.for is the key of the model provider that is paid. The state machine only validates it. The payee uses
		// it so that two of its providers cannot credit the same payment.
		var provider [32]byte
		if data.Has("for") && !pci.DecodeHex(provider[:], data.Text("for", 2*len(provider))) {
			data.Failf("data.for must be a provider's public key, as 64 hexadecimal digits")
		}
		return pay
	}
}

// readResource parses the field name of data as a kind of compute resource. It reports errors through data.
func readResource(data *pci.Object, name string) market.Resource {
	r, ok := market.ParseResource(data.Text(name, 16))
	if !ok {
		data.Failf("data.%s must be cpu, gpu, memory, storage, bandwidth, inference or consensus", name)
	}
	return r
}

// readBuy parses payload.data of market.buy, which buys units of a compute license from its holder. Without
// data.quantity, it buys the whole license.
func readBuy(data *pci.Object) market.Buy {
	buy := market.Buy{License: readLicense(data), Limit: data.Int("limit_micro"), Price: data.Int("price_micro")}
	if !data.Has("quantity") {
		return buy
	}

	buy.Quantity = data.Int("quantity")
	if buy.Quantity < 1 {
		data.Failf("data.quantity must be at least 1; omit it to buy the whole license")
	}
	return buy
}

// readLicense parses data.license, the number of a compute license. It reports errors through data.
func readLicense(data *pci.Object) int64 {
	number := data.Int("license")
	if number < 0 {
		data.Failf("data.license is %d: licenses are numbered from 0", number)
	}
	return number
}
