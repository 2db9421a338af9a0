// Who changed what.

import { h } from '../dom.js';
import { recent } from '../live.js';
import { heading } from '../parts.js';
import { table } from '../table.js';
import { moment } from '../text.js';

export const events = () => [
  heading('Events'),
  h('div.card', table('event', recent.toReversed(), [
    { title: 'When', value: (e) => moment(e.at), show: (e) => h('span.place', moment(e.at).replace('\u00a0', ' ')) },
    { title: 'Who', wide: true, value: (e) => e.by || e.host },
    { title: 'Kind', wide: true, value: (e) => e.kind },
    { title: 'What', value: (e) => e.text },
  ], { empty: 'There were no events in the last day.' })),
  h('p.muted', 'These are the latest of the last day. ', h('code', 'scstore events'), ' has all.'),
];
