/**
 * Leader election through the HTTP port of Tenure. Begin with {@link tenure.Tenure}.
 *
 * <p>The body is told to stop before the lease ends, and leadership is released only after
 * the body has returned.
 */
package tenure;
