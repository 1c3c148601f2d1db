package ui

import (
	"net"
	"net/url"
	"slices"
	"strings"
)

// menuItem is a page that the navigation leads to.
type menuItem struct {
	Name, Path string
	Icon       string     // of a section
	Tabs       []menuItem // of a section with several pages
	pages      []string   // templates for which it is the current item
	Current    bool
}

// buildMenu returns the sections of the navigation, and marks the section and the tab of a template.
func buildMenu(page string) (sections []menuItem, current menuItem) {
	sections = []menuItem{
		{Name: "Audit log", Path: "/calls", Icon: "list", Tabs: []menuItem{
			{Name: "Calls", Path: "/calls", pages: []string{"calls"}},
			{Name: "Approvals", Path: "/approvals", pages: []string{"approvals"}},
			{Name: "Agents", Path: "/agents", pages: []string{"agents"}},
			{Name: "Models", Path: "/models", pages: []string{"models"}},
			{Name: "Memory", Path: "/memory", pages: []string{"memory"}},
		}},
		{Name: "Ledger", Path: "/sessions", Icon: "layers", Tabs: []menuItem{
			{Name: "Sessions", Path: "/sessions", pages: []string{"sessions", "session"}},
			{Name: "Governance", Path: "/governance", pages: []string{"governance"}},
			{Name: "Market", Path: "/market", pages: []string{"market"}},
			{Name: "Verify", Path: "/verify", pages: []string{"verify"}},
		}},
		{Name: "Network", Path: "/network", Icon: "nodes", pages: []string{"network"}},
	}

	for i := range sections {
		s := &sections[i]
		s.Current = slices.Contains(s.pages, page)
		for j := range s.Tabs {
			s.Tabs[j].Current = slices.Contains(s.Tabs[j].pages, page)
			s.Current = s.Current || s.Tabs[j].Current
		}
		if s.Current {
			current = *s
		}
	}

	return sections, current
}

// otherRegions returns the header's menu of the other regions. A node does not know their HTTP addresses, unless they
// run in its process. Without one, an item has no link.
func (h *Handler) otherRegions(q *request) (items []choice) {
	// An entry or a session of this region is not in the other one, so the link leads to the list.
	list, _, _ := strings.Cut(strings.TrimPrefix(q.URL.Path, "/"), "/")
	host := (&url.URL{Host: q.Host}).Hostname()

	for i := range q.state.Regions {
		item := choice{Text: q.state.Regions[i].Region}
		if port := h.cfg.RegionPort(item.Text); port != "" {
			item.Link = (&url.URL{Scheme: "http", Host: net.JoinHostPort(host, port), Path: "/" + list}).String()
		}
		items = append(items, item)
	}
	return items
}
