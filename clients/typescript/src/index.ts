/** Leader election with Tenure: `lead` runs a function in one process of many. */

export { type BackgroundCampaign, type Body, lead, type Outcome, start, tryLead } from './campaign.js';
export { LockLost, Refused, Stopped, type StopReason, Unavailable } from './errors.js';
export { type Leadership, resume } from './leadership.js';
export { type LocalNode, type LocalOptions, local } from './local.js';
export { leader, observe } from './observe.js';
export type { ConnectOptions, DeadlineOptions, LeadOptions, TryOptions } from './options.js';
export type { ElectionEvent, Leader } from './port.js';
export { type RunReport, reportRun } from './report.js';
