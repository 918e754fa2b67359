/** Scrolls a list, but not the page, so that one of its links is visible. */
function reveal(link: HTMLElement | null | undefined) {
  const list = link?.closest('nav');
  if (!link || !list) return;
  const top = link.offsetTop - list.scrollTop;
  if (top < 0 || top > list.clientHeight - 80) list.scrollTop = link.offsetTop - list.clientHeight / 2;
}

/** Shows the current page in the navigation, and marks the section being read in the outline. */
export function startNavigation() {
  const pages = document.querySelector('#manual-pages');
  const revealPage = () => reveal(pages?.querySelector<HTMLElement>('[aria-current]'));
  revealPage();
  pages?.addEventListener('toggle', revealPage);

  const links = [...document.querySelectorAll<HTMLAnchorElement>('nav.outline a')];
  const headings = links.map((link) => document.getElementById(decodeURIComponent(link.hash.slice(1))));
  let current: HTMLElement | undefined;
  function markSection() {
    const link = links[headings.findLastIndex((heading) => heading && heading.getBoundingClientRect().top < 140)];
    if (link === current) return;
    current?.removeAttribute('aria-current');
    link?.setAttribute('aria-current', 'location');
    reveal(link);
    current = link;
  }
  markSection();
  addEventListener('scroll', markSection, { passive: true });
}
