// mdBook ranks all pages alike. This multiplies each score by the weight of its page, which build.py has written to
// weights.js, so that a guide comes before a specification that has the same words. It also prefers sections that have
// more words of the question.
(() => {
  const search = elasticlunr.Index.prototype.search;

  elasticlunr.Index.prototype.search = function (query, options) {
    const find = (text) => search.call(this, text, options);
    const matchesByWord = elasticlunr.tokenizer(query).map((word) => new Set(find(word).map(({ ref }) => ref)));

    const results = find(query);
    for (const result of results) {
      const [page] = window.search.doc_urls[result.ref].split("#");
      const words = matchesByWord.filter((matches) => matches.has(result.ref)).length;
      result.score *= window.pageWeights[page] * words;
    }
    return results.sort((a, b) => b.score - a.score);
  };
})();
