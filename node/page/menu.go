package page

import "slices"

// menuItem is a page that the navigation leads to.
type menuItem struct {
	Name, Path string
	Icon       string     // of a section
	Tabs       []menuItem // of a section with several pages
	pages      []string   // templates for which it is the current item
	Current    bool
}

// menu returns the sections of the navigation, and marks the section and the tab of a template.
func menu(page string) (sections []menuItem, current menuItem) {
	sections = []menuItem{
		{Name: "Activity", Path: "/activity", Icon: "list", Tabs: []menuItem{
			{Name: "Calls", Path: "/activity", pages: []string{"activity"}},
			{Name: "Approvals", Path: "/approvals", pages: []string{"approvals"}},
			{Name: "Models", Path: "/models", pages: []string{"models"}},
			{Name: "Memory", Path: "/memory", pages: []string{"memory"}},
		}},
		{Name: "Ledger", Path: "/ledger", Icon: "layers", Tabs: []menuItem{
			{Name: "Entries", Path: "/ledger", pages: []string{"ledger"}},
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
