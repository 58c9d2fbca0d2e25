/** A run's first request to a host or model. */
export interface OutboundEvent {
  /**
   * `reported` is a request that broke the rule and was sent, because the outbound guard only reports. `transferred` is one that left the
   * rule's regions for an approved host.
   */
  readonly event: "contacted" | "transferred" | "blocked" | "reported";
  /** The host or the model. */
  readonly reason: string;
  /** Its declared region, or "". */
  readonly region: string;
}
